corum:
  hosts:
    m1: { ansible_host: 10.0.0.1 }
    m2: { ansible_host: 10.0.0.2 }
    m3: { ansible_host: 10.0.0.3 }
  vars:
    corum_programs:
      app: { prefix: /app/, read-prefix: [/settings/, /hosts/] }

corum_clients:
  hosts:
    m3:
      corum_logins: { app: www-data }
      corum_reload: { app: systemctl try-restart app }
