{{- $backup := .Values.backup }}
{{- if $backup.enabled }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "corum.name" . }}-backup
  labels: {{- include "corum.backupLabels" . | nindent 4 }}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {{- include "corum.backupLabels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "corum.podLabels" (list . "corum.backupLabels") | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "corum.pod" . | nindent 6 }}
      containers:
        - name: backup
          {{- include "corum.container" . | nindent 10 }}
          command: [corum, backup, run]
          args:
            - {{ include "corum.store" . | quote }}
            - --metrics-addr=0.0.0.0:2390
            {{- range $backup.extraFlags }}
            - {{ quote . }}
            {{- end }}
          {{- with $backup.envSecret }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          env:
            {{- include "corum.storeVariables" . | nindent 12 }}
            - {name: CORUM_CLUSTER_KIND, value: chart}
            - {name: ETCDCTL_ENDPOINTS, value: {{ include "corum.serviceUrl" . | quote }}}
            {{- include "corum.login" . | indent 12 }}
          ports:
            - {name: metrics, containerPort: 2390}
          readinessProbe:
            httpGet: {path: /health, port: metrics}
            timeoutSeconds: 5
          resources: {{ toJson $backup.resources }}
          volumeMounts:
            {{- include "corum.mounts" . | nindent 12 }}
            {{- include "corum.storeMounts" . | indent 12 }}
      volumes:
        {{- include "corum.volumes" . | nindent 8 }}
        {{- include "corum.storeVolumes" . | indent 8 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "corum.name" . }}-backup
  labels: {{- include "corum.backupLabels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true  # its metrics matter most when it is unhealthy
  selector: {{- include "corum.backupLabels" . | nindent 4 }}
  ports:
    - {name: metrics, port: 2390}
{{- end }}
