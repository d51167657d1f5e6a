{{- /* With cert-manager, each port without a Secret in the values gets an authority of its own. */}}
{{- if .Values.tls.certManager }}
{{- $name := include "corum.name" . }}
{{- $domain := printf "%s.svc.%s" .Release.Namespace .Values.clusterDomain }}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-self-signed
  labels: {{- include "corum.labels" . | nindent 4 }}
spec:
  selfSigned: {}
{{- range $port := list "client" "peer" }}
{{- if not (get $.Values.tls (print $port "Secret")) }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-{{ $port }}-ca
  labels: {{- include "corum.labels" $ | nindent 4 }}
spec:
  isCA: true
  commonName: {{ $name }}-{{ $port }}-ca
  secretName: {{ $name }}-{{ $port }}-ca
  duration: 87600h0m0s
  # With the same key, a renewed authority still accepts the certificates that it has signed.
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  issuerRef: {kind: Issuer, name: {{ $name }}-self-signed}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-{{ $port }}
  labels: {{- include "corum.labels" $ | nindent 4 }}
spec:
  ca: {secretName: {{ $name }}-{{ $port }}-ca}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-{{ $port }}
  labels: {{- include "corum.labels" $ | nindent 4 }}
spec:
  commonName: {{ $name }}-{{ $port }}
  secretName: {{ include (printf "corum.%sSecret" $port) $ }}
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  usages: [digital signature, server auth, client auth]
  dnsNames:
    {{- range $service := list $name (include "corum.readName" $) }}
    - "*.{{ $service }}-peers.{{ $domain }}"
    {{- if eq $port "client" }}
    - {{ quote $service }}
    - {{ $service }}.{{ $.Release.Namespace }}
    - {{ $service }}.{{ $.Release.Namespace }}.svc
    - {{ $service }}.{{ $domain }}
    {{- end }}
    {{- end }}
  issuerRef: {kind: Issuer, name: {{ $name }}-{{ $port }}}
{{- end }}
{{- end }}
{{- end }}
