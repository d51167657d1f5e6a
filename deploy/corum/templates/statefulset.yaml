{{- $name := include "corum.name" . }}
{{- $domain := include "corum.domain" . }}
{{- $client := include "corum.clientScheme" . }}
{{- $peer := include "corum.peerScheme" . }}
{{- $learners := int (.Values.maxLearners | default 1) }}
{{- include "corum.checkReadReplicas" . }}
{{- $members := list }}
{{- range until (int .Values.replicas) }}
{{- $members = append $members (printf "%s-%d=%s://%s-%d.%s:2380" $name . $peer $name . $domain) }}
{{- end }}
{{- /* Once an upgrade has seen a ready member, bootstrap no longer founds a cluster. */}}
{{- $ready := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "status" "readyReplicas" 0 }}
{{- $noted := lookup "v1" "ConfigMap" .Release.Namespace $name | dig "metadata" "annotations" "corum/founded" "" }}
{{- $founded := and .Values.bootstrap (or $ready $noted) }}
# The member list is kept out of the pod template, so that scaling restarts no member.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "corum.memberLabels" . | nindent 4 }}
  {{- if $founded }}
  annotations: {corum/founded: "true"}
  {{- end }}
data:
  ETCD_INITIAL_CLUSTER: {{ join "," $members | quote }}
  ETCD_INITIAL_CLUSTER_STATE: {{ ternary "new" "existing" (and .Values.bootstrap (not $founded)) }}
{{- /* One StatefulSet for the voting members, and one for the read replicas. */}}
{{- range $isReplica := ternary (list false) (list false true) (empty .Values.readReplicas) }}
{{- with $ }}
{{- $set := ternary (include "corum.readName" .) $name $isReplica }}
{{- $domain := printf "%s-peers.%s.svc.%s" $set .Release.Namespace .Values.clusterDomain }}
{{- $labels := ternary "corum.readLabels" "corum.memberLabels" $isReplica }}
{{- $restore := ternary dict (.Values.restore | default dict) $isReplica }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $set }}
  labels: {{- include $labels . | nindent 4 }}
spec:
  serviceName: {{ $set }}-peers
  replicas: {{ ternary .Values.readReplicas .Values.replicas $isReplica }}
  podManagementPolicy: Parallel  # no member is ready until the others run
  minReadySeconds: 5
  # A rolling update would stop a voter while another is missing. See restart-members.yaml.
  {{- if $isReplica }}
  updateStrategy: {type: RollingUpdate}
  {{- else if include "corum.hasRollingUpdate" . }}
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: {{ .Values.replicas }}}}
  {{- else }}
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  {{- end }}
  selector:
    matchLabels: {{- include $labels . | nindent 6 }}
  template:
    metadata:
      labels: {{- include $labels . | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "corum.pod" . | nindent 6 }}
      {{- include "corum.account" . | nindent 6 }}
      {{- if eq .Values.spread "required" }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include $labels . | nindent 18 }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: {{ eq .Values.spread "required" | ternary "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include $labels . | nindent 14 }}
      containers:
        - name: etcd
          {{- include "corum.container" . | nindent 10 }}
          command: [corum, member, run, "--"]
          args:
            - --name=$(POD_NAME)
            - --listen-client-urls={{ $client }}://0.0.0.0:2379
            - --listen-peer-urls={{ $peer }}://0.0.0.0:2380
            - --listen-metrics-urls=http://0.0.0.0:2381
            - --advertise-client-urls={{ $client }}://$(POD_NAME).{{ $domain }}:2379
            - --initial-advertise-peer-urls={{ $peer }}://$(POD_NAME).{{ $domain }}:2380
            - --auto-compaction-retention=1h
            {{- if gt $learners 1 }}
            - --max-learners={{ $learners }}
            {{- end }}
            {{- if $isReplica }}
            - --read-replica
            {{- end }}
            {{- if .Values.tls.clientSecret }}
            - --client-cert-auth
            - --trusted-ca-file=/etc/corum/client/ca.crt
            - --cert-file=/etc/corum/client/tls.crt
            - --key-file=/etc/corum/client/tls.key
            {{- end }}
            {{- if .Values.tls.peerSecret }}
            - --peer-client-cert-auth
            - --peer-trusted-ca-file=/etc/corum/peer/ca.crt
            - --peer-cert-file=/etc/corum/peer/tls.crt
            - --peer-key-file=/etc/corum/peer/tls.key
            - --peer-skip-client-san-verification  # reverse DNS lags behind a new pod address
            {{- end }}
            {{- range .Values.extraFlags }}
            {{- if contains "force-new-cluster" . }}
            {{- fail "--force-new-cluster in extraFlags would make every pod a cluster of its own" }}
            {{- end }}
            - {{ quote . }}
            {{- end }}
          envFrom:
            - configMapRef: {name: {{ $name }}}
            {{- if and $restore.enabled .Values.backup.envSecret }}
            - secretRef: {name: {{ quote .Values.backup.envSecret }}}
            {{- end }}
          env:
            {{- if $restore.enabled }}
            - {name: CORUM_RESTORE_FROM, value: {{ include "corum.store" . | quote }}}
            {{- with $restore.time }}
            - {name: CORUM_RESTORE_TIME, value: {{ quote . }}}
            {{- end }}
            {{- with $restore.discardCluster }}
            - {name: CORUM_DISCARD_CLUSTER, value: {{ quote . }}}
            {{- end }}
            {{- if .Values.backup.keySecret }}
            - {name: CORUM_BACKUP_KEY_FILE, value: /etc/corum/backup/key}
            {{- end }}
            {{- end }}
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - {name: ETCD_DATA_DIR, value: /var/lib/etcd/default}
            - {name: ETCDCTL_ENDPOINTS, value: "{{ $client }}://$(POD_NAME).{{ $domain }}:2379"}
            {{- include "corum.login" . | indent 12 }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          # /livez needs no quorum, and also answers while the member waits to join.
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 900
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            timeoutSeconds: 10
            failureThreshold: 8
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 3
            timeoutSeconds: 5
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/etcd}
            {{- include "corum.mounts" . | nindent 12 }}
            {{- if $restore.enabled }}
            {{- include "corum.storeMounts" . | indent 12 }}
            {{- end }}
            {{- if .Values.tls.peerSecret }}
            - {name: peer-tls, mountPath: /etc/corum/peer, readOnly: true}
            {{- end }}
      volumes:
        {{- include "corum.volumes" . | nindent 8 }}
        {{- if $restore.enabled }}
        {{- include "corum.storeVolumes" . | indent 8 }}
        {{- end }}
        {{- with .Values.tls.peerSecret }}
        - name: peer-tls
          secret: {secretName: {{ quote . }}, defaultMode: 0440}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.persistence.size }}}
{{- end }}
{{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "corum.memberLabels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "corum.memberLabels" . | nindent 6 }}
