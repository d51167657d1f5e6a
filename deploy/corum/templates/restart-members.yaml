{{- $members := include "corum.name" . }}
{{- $name := print $members "-restart" }}
{{- $pods := list }}
{{- range until (int .Values.replicas) }}
{{- $pods = append $pods (printf "%s-%d" $members .) }}
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{- include "corum.labels" . | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels: {{- include "corum.labels" . | nindent 4 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ quote $members }}]
    verbs: [get{{ if include "corum.hasRollingUpdate" . }}, patch{{ end }}]
  - {apiGroups: [""], resources: [pods], resourceNames: {{ toJson $pods }}, verbs: [get, delete]}
  - {apiGroups: [""], resources: [pods/eviction], resourceNames: {{ toJson $pods }}, verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels: {{- include "corum.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }}}
---
# It has no deadline: after Helm's timeout it goes on waiting for a missing member.
apiVersion: batch/v1
kind: Job
metadata:
  labels: {{- include "corum.labels" . | nindent 4 }}
  {{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace $members }}
  {{- if and $installed (not (dig "status" "readyReplicas" 0 $installed)) }}
  # No hook while the cluster is down: --wait would hold it back until the backup agent and the read
  # replicas are ready, and they need the members.
  name: {{ $name }}-{{ .Release.Revision }}
  {{- else }}
  name: {{ $name }}
  annotations:
    helm.sh/hook: post-upgrade,post-rollback
    helm.sh/hook-weight: "-1"  # before enable-auth, which needs running members
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
  {{- end }}
spec:
  ttlSecondsAfterFinished: 3600  # `helm uninstall` leaves hooks behind
  template:
    metadata:
      labels: {{- include "corum.labels" . | nindent 8 }}
    spec:
      {{- include "corum.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      restartPolicy: OnFailure
      containers:
        - name: restart
          {{- include "corum.container" . | nindent 10 }}
          command: [python3, -c]
          args:
            - {{ .Files.Get "files/restart_members.py" | quote }}
            - {{ quote $members }}
            - /var/run/secrets/kubernetes.io/serviceaccount
          resources:
            requests: {cpu: 10m, memory: 32Mi}
