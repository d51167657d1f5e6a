{{- define "corum.name" -}}
{{- $name := ternary .Release.Name (print .Release.Name "-corum") (contains "corum" .Release.Name) -}}
{{- $name | trunc 50 | trimSuffix "-" -}}
{{- end -}}

{{- define "corum.readName" -}}
{{ include "corum.name" . | trunc 47 | trimSuffix "-" }}-read
{{- end -}}

{{- define "corum.domain" -}}
{{ include "corum.name" . }}-peers.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "corum.clientScheme" -}}http{{ if .Values.tls.clientSecret }}s{{ end }}{{- end -}}
{{- define "corum.peerScheme" -}}http{{ if .Values.tls.peerSecret }}s{{ end }}{{- end -}}

{{- define "corum.serviceUrl" -}}
{{ include "corum.clientScheme" . }}://{{ include "corum.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:2379
{{- end -}}

{{- define "corum.labels" -}}
app.kubernetes.io/name: corum
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "corum.memberLabels" -}}
{{ include "corum.labels" . }}
app.kubernetes.io/component: member
{{- end -}}

{{- define "corum.readLabels" -}}
{{ include "corum.labels" . }}
app.kubernetes.io/component: read-replica
{{- end -}}

{{- define "corum.backupLabels" -}}
{{ include "corum.labels" . }}
app.kubernetes.io/component: backup
{{- end -}}

{{/* Not empty if an earlier chart installed the members. A server-side apply cannot change their
update strategy, so the upgrade only holds the rolling update, and the Job changes the strategy. */}}
{{- define "corum.hasRollingUpdate" -}}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "corum.name" .) }}
{{- if dig "spec" "updateStrategy" "rollingUpdate" "" $installed }}yes{{ end }}
{{- end -}}

{{/* Members with different limits would disagree on which learners exist. So the installed members
must have the places already: they restart only after new replicas have started. */}}
{{- define "corum.checkReadReplicas" -}}
{{- $count := int (.Values.readReplicas | default 0) }}
{{- if ge $count (int (.Values.maxLearners | default 1)) }}
{{- fail "maxLearners must be higher than readReplicas, so that a member can rejoin" }}
{{- end }}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "corum.name" .) }}
{{- if and $count $installed }}
{{- $flag := regexFind "--max-learners=[0-9]+" (toJson $installed.spec.template) }}
{{- if ge $count (atoi (trimPrefix "--max-learners=" $flag)) }}
{{- fail "raise maxLearners in an upgrade of its own, and readReplicas when that has finished" }}
{{- end }}
{{- end }}
{{- end -}}

{{/* Settings of every pod. Service links could define ETCD_* variables. */}}
{{- define "corum.pod" -}}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 100
  runAsGroup: 101
  fsGroup: 101
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- end -}}

{{/* Cloud roles bring a token of their own, so these pods need none for Kubernetes. */}}
{{- define "corum.account" -}}
automountServiceAccountToken: false
{{- with .Values.serviceAccountName }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- end -}}

{{- define "corum.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end -}}

{{/* Variables with which etcdctl and corum log in as root. */}}
{{- define "corum.login" -}}
{{- if .Values.tls.clientSecret }}
- {name: ETCDCTL_CACERT, value: /etc/corum/client/ca.crt}
- {name: ETCDCTL_CERT, value: /etc/corum/client/tls.crt}
- {name: ETCDCTL_KEY, value: /etc/corum/client/tls.key}
{{- end }}
{{- with .Values.auth.rootPasswordSecret }}
- {name: ETCDCTL_USER, value: root}
- name: ETCDCTL_PASSWORD
  valueFrom:
    secretKeyRef: {name: {{ quote . }}, key: {{ quote $.Values.auth.rootPasswordKey }}}
{{- end }}
{{- end -}}

{{- define "corum.mounts" -}}
- {name: tmp, mountPath: /tmp}
{{- if .Values.tls.clientSecret }}
- {name: client-tls, mountPath: /etc/corum/client, readOnly: true}
{{- end }}
{{- range .Values.extraVolumeMounts }}
- {{ toJson . }}
{{- end }}
{{- end -}}

{{- define "corum.volumes" -}}
- {name: tmp, emptyDir: {}}
{{- with .Values.tls.clientSecret }}
- name: client-tls
  secret: {secretName: {{ quote . }}, defaultMode: 0440}
{{- end }}
{{- range .Values.extraVolumes }}
- {{ toJson . }}
{{- end }}
{{- end -}}

{{/* The backup store, for the agent and for members that restore. */}}
{{- define "corum.store" -}}
{{- $backup := .Values.backup }}
{{- if eq (empty $backup.store) (empty $backup.claim) }}
{{- fail "set either backup.store or backup.claim" }}
{{- end }}
{{- $backup.store | default "/var/backups/corum/store" }}
{{- end -}}

{{- define "corum.storeMounts" -}}
{{- if .Values.backup.claim }}
- {name: store, mountPath: /var/backups/corum}
{{- end }}
{{- if .Values.backup.keySecret }}
- {name: key, mountPath: /etc/corum/backup, readOnly: true}
{{- end }}
{{- end -}}

{{- define "corum.storeVolumes" -}}
{{- with .Values.backup.claim }}
- name: store
  persistentVolumeClaim: {claimName: {{ quote . }}}
{{- end }}
{{- with .Values.backup.keySecret }}
- name: key
  secret: {secretName: {{ quote . }}, defaultMode: 0440}
{{- end }}
{{- end -}}
