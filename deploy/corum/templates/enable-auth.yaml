{{- if .Values.auth.rootPasswordSecret }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "corum.name" . }}-enable-auth
  labels: {{- include "corum.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  activeDeadlineSeconds: 1800
  ttlSecondsAfterFinished: 3600  # `helm uninstall` leaves hooks behind
  template:
    metadata:
      labels: {{- include "corum.labels" . | nindent 8 }}
    spec:
      {{- include "corum.pod" . | nindent 6 }}
      {{- include "corum.account" . | nindent 6 }}
      restartPolicy: OnFailure
      containers:
        - name: enable-auth
          {{- include "corum.container" . | nindent 10 }}
          command: [sh, -ec]
          args:
            - |
              until etcdctl auth status > /tmp/status; do sleep 2; done
              if grep -q 'Status: true' /tmp/status; then exit 0; fi
              etcdctl user delete root 2> /dev/null || true  # it may have another password
              etcdctl user add root --new-user-password="${ETCDCTL_PASSWORD:?is empty}"
              etcdctl auth enable
          env:
            - {name: ETCDCTL_ENDPOINTS, value: {{ include "corum.serviceUrl" . | quote }}}
            # On a busy node, etcdctl's defaults of 2 s and 5 s would use up the Job's retries.
            - {name: ETCDCTL_DIAL_TIMEOUT, value: 30s}
            - {name: ETCDCTL_COMMAND_TIMEOUT, value: 30s}
            {{- include "corum.login" . | indent 12 }}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
          volumeMounts: {{- include "corum.mounts" . | nindent 12 }}
      volumes: {{- include "corum.volumes" . | nindent 8 }}
{{- end }}
