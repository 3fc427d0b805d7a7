# A secondary datacenter with a NetworkPolicy.
global:
  datacenter: dc2
  acls: {manageSystemACLs: true}
  federation:
    enabled: true
    primaryDatacenter: DC1
    joinAddresses: [10.0.0.1, mesh.example]
    secretName: federation
server:
  networkPolicy:
    enabled: true
    egress: [{ports: [{port: 6443}]}]
    otherDatacenters: [{ipBlock: {cidr: 10.0.0.0/24}}]
