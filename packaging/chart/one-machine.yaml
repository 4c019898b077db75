# Three small pods on one machine, such as kind or minikube. They survive the loss of a pod, not of the machine.
placement: {hosts: preferred}
resources:
  requests: {cpu: 50m, memory: 384Mi}
  limits: {memory: 384Mi}
persistence: {size: 2Gi}
backups: {enabled: false}
