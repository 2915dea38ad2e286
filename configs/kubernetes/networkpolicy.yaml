# Denies all ingress. Allows egress to DNS, HTTPS, PostgreSQL, the catalog, the
# object store, the Pushgateway and cloud workload identity. Add "to" rules to
# restrict the destinations.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: compactor
  labels:
    app.kubernetes.io/name: compactor
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: compactor
  policyTypes: [Ingress, Egress]
  egress:
    - ports:
        - {protocol: UDP, port: 53}
        - {protocol: TCP, port: 53}
    - ports:
        - {protocol: TCP, port: 443}
        - {protocol: TCP, port: 5432}
        - {protocol: TCP, port: 8181}
        - {protocol: TCP, port: 9000}
        - {protocol: TCP, port: 9083}
        - {protocol: TCP, port: 9091}
    # The EKS Pod Identity agent.
    - to:
        - ipBlock: {cidr: 169.254.170.23/32}
        - ipBlock: {cidr: "fd00:ec2::23/128"}
      ports:
        - {protocol: TCP, port: 80}
    # The metadata server of GKE with Dataplane V2, and of Azure and EC2 nodes.
    - to:
        - ipBlock: {cidr: 169.254.169.254/32}
      ports:
        - {protocol: TCP, port: 80}
        - {protocol: TCP, port: 8080}
    # The metadata server of GKE without Dataplane V2.
    - to:
        - ipBlock: {cidr: 169.254.169.252/32}
      ports:
        - {protocol: TCP, port: 987}
        - {protocol: TCP, port: 988}
