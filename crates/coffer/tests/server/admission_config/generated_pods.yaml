# A pod and a container that pass every check, and changes that are merged into them.
linux:
  pod: {spec: {securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}}}
  container: {image: app, securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}}
  contextChanges:
  - runAsNonRoot: true
  - runAsNonRoot: false
  - runAsNonRoot: null
  - runAsUser: 0
  - runAsUser: 1000
  - seccompProfile: null
  - seccompProfile: {type: Unconfined}
  - seccompProfile: {type: Localhost, localhostProfile: app.json}
  - appArmorProfile: {type: Unconfined}
  - appArmorProfile: {type: RuntimeDefault}
  - appArmorProfile: {type: Localhost, localhostProfile: app}
  - seLinuxOptions: {type: container_t, level: s0}
  - seLinuxOptions: {type: container_init_t}
  - seLinuxOptions: {type: container_kvm_t, role: admin}
  - seLinuxOptions: {type: container_engine_t}
  - seLinuxOptions: {type: spc_t, user: root}
  - windowsOptions: {hostProcess: false}
  containerChanges:
  - securityContext: null
  - securityContext: {privileged: true, allowPrivilegeEscalation: null}
  - securityContext: {privileged: false}
  - securityContext: {allowPrivilegeEscalation: true}
  - securityContext: {procMount: Unmasked}
  - securityContext: {procMount: Default}
  - securityContext: {capabilities: {drop: [all, NET_RAW]}}
  - securityContext: {capabilities: {add: [NET_BIND_SERVICE]}}
  - securityContext: {capabilities: {add: [SYS_ADMIN, chown, CAP_KILL, NET_RAW]}}
  - securityContext: {capabilities: {add: [SETUID, SETGID, SETPCAP, SETFCAP, SYS_CHROOT, MKNOD]}}
  - securityContext: {capabilities: {add: [KILL, CHOWN, FOWNER, FSETID, DAC_OVERRIDE, AUDIT_WRITE]}}
  - ports: [{containerPort: 80}]
  - ports: [{containerPort: 53, hostPort: 53}]
  - ports: [{containerPort: 90, hostPort: 90}, {containerPort: 443, hostPort: 443}]
  - livenessProbe: {httpGet: {port: 80, host: live.example}}
  - readinessProbe: {tcpSocket: {port: 80, host: ready.example}}
  - startupProbe: {httpGet: {port: 80}}
  - startupProbe: {httpGet: {port: 80, host: start.example}}
  - lifecycle: {postStart: {httpGet: {port: 80, host: start.example}}}
  - lifecycle: {preStop: {tcpSocket: {port: 80, host: stop.example}}}
  podChanges:
  - spec: {securityContext: null}
  - spec: {hostNetwork: true}
  - spec: {hostPID: true, hostIPC: true}
  - spec: {hostUsers: false}
  - spec: {hostUsers: false, securityContext: {runAsUser: 0, runAsNonRoot: false}}
  - spec: {os: {name: linux}}
  - spec: {volumes: [{name: logs, hostPath: {path: /var/log}}]}
  - spec: {volumes: [{name: run, hostPath: {path: /run}}, {name: dev, hostPath: {path: /dev}}]}
  - spec: {volumes: [{name: share, nfs: {server: nfs, path: /}}, {name: disk, gcePersistentDisk: {pdName: a}}]}
  - spec:
      volumes:
      - {name: defaulted}
      - {name: a, secret: {secretName: a}}
      - {name: b, configMap: {name: a}}
      - {name: c, csi: {driver: csi.example}}
      - {name: d, downwardAPI: {}}
      - {name: e, image: {reference: data}}
      - {name: f, persistentVolumeClaim: {claimName: a}}
      - {name: g, projected: {sources: [{secret: {name: a}}]}}
      - name: h
        ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}}
  - spec: {securityContext: {sysctls: [{name: kernel.msgmax, value: "1"}]}}
  - &sysctls
    spec:
      securityContext:
        sysctls:
        - {name: kernel.shm_rmid_forced, value: "1"}
        - {name: net.ipv4.tcp_wmem, value: "1"}
        - {name: net.ipv4.tcp_rmem, value: "1"}
        - {name: net.ipv4.tcp_syncookies, value: "1"}
        - {name: net.ipv4.tcp_notsent_lowat, value: "1"}
        - {name: net.ipv4.tcp_slow_start_after_idle, value: "1"}
        - {name: net.ipv4.tcp_fin_timeout, value: "1"}
        - {name: net.ipv4.tcp_keepalive_time, value: "1"}
        - {name: net.ipv4.tcp_keepalive_probes, value: "1"}
        - {name: net.ipv4.tcp_keepalive_intvl, value: "1"}
        - {name: net.ipv4.ping_group_range, value: "1"}
        - {name: net.ipv4.ip_local_port_range, value: "1"}
        - {name: net.ipv4.ip_local_reserved_ports, value: "1"}
        - {name: net.ipv4.ip_unprivileged_port_start, value: "1"}
  - *sysctls
  - metadata: {annotations: {container.apparmor.security.beta.kubernetes.io/main: unconfined}}
  - metadata: {annotations: {container.apparmor.security.beta.kubernetes.io/main: localhost/app}}
  - metadata: {annotations: {container.seccomp.security.alpha.kubernetes.io/main: unconfined}}
  - metadata: {annotations: {container.seccomp.security.alpha.kubernetes.io/main: docker/default}}
  - metadata: {annotations: {seccomp.security.alpha.kubernetes.io/pod: unconfined}}
    spec: {securityContext: {seccompProfile: null}}
windows:
  pod: {spec: {os: {name: windows}, securityContext: {runAsNonRoot: true}}}
  container: {image: app}
  contextChanges: [{runAsNonRoot: true}, {runAsNonRoot: false}, {runAsNonRoot: null}]
  containerChanges:
  - securityContext: {windowsOptions: {runAsUserName: app}}
  - securityContext: {windowsOptions: {hostProcess: true}}
  - workingDir: /app
  podChanges:
  - spec: {hostNetwork: true, securityContext: {windowsOptions: {hostProcess: true}}}
  - spec: {hostname: app}
# Each must occur in a response of kube-apiserver.
reasons:
- allowPrivilegeEscalation != false
- forbidden AppArmor profile
- forbidden annotation
- forbidden sysctls
- host namespaces
- hostPath volumes
- hostPort
- hostProcess
- must not set securityContext.runAsNonRoot
- must not set securityContext.seccompProfile
- must set securityContext.runAsNonRoot
- must set securityContext.seccompProfile
- non-default capabilities
- privileged=true
- probe or lifecycle host
- procMount
- restricted volume types
- runAsUser=0
- seLinuxOptions
- unrestricted capabilities
