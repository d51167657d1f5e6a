apiVersion: v1
kind: Service
metadata:
  name: {{ include "corum.name" . }}
  labels: {{- include "corum.memberLabels" . | nindent 4 }}
spec:
  selector: {{- include "corum.memberLabels" . | nindent 4 }}
  ports:
    - {name: client, port: 2379}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "corum.name" . }}-peers
  labels: {{- include "corum.memberLabels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true  # members must find each other to become ready
  selector: {{- include "corum.memberLabels" . | nindent 4 }}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
    - {name: metrics, port: 2381}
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
    - {port: metrics, interval: {{ .Values.serviceMonitor.interval }}}
{{- end }}
