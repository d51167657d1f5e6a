{{- range $isReplica := ternary (list false) (list false true) (empty .Values.readReplicas) }}
{{- with $ }}
{{- $set := include (ternary "corum.readName" "corum.name" $isReplica) . }}
{{- $labels := ternary "corum.readLabels" "corum.memberLabels" $isReplica }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $set }}
  labels: {{- include $labels . | nindent 4 }}
spec:
  selector: {{- include $labels . | nindent 4 }}
  ports:
    - {name: client, port: 2379}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $set }}-peers
  labels: {{- include $labels . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true  # members must find each other to become ready
  selector: {{- include $labels . | nindent 4 }}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
    - {name: metrics, port: 2381}
{{- end }}
{{- end }}
{{- if .Values.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "corum.name" . }}
  labels: {{ merge (include "corum.labels" . | fromYaml) .Values.serviceMonitor.labels | toJson }}
spec:
  selector:
    matchLabels: {{- include "corum.labels" . | nindent 6 }}
  endpoints:
    - port: metrics
      interval: {{ .Values.serviceMonitor.interval }}
      relabelings:  # the alerts take one job for one cluster
        - sourceLabels: [__meta_kubernetes_service_name]
          regex: {{ include "corum.readName" . }}-peers
          targetLabel: job
          replacement: {{ include "corum.name" . }}-peers
{{- end }}
