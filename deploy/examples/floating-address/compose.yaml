# Keeps one address on a node whose HTTP ingress works. See docs/guides/lost-node.md.
services:
  keepalived:
    build: .
    command: [keepalived, --dont-fork, --log-console, --no-syslog, --vrrp, --use-file, /keepalived.conf]
    configs: [keepalived.conf]
    network_mode: host
    cap_add: [NET_ADMIN, NET_RAW]
    deploy:
      mode: global

configs:
  keepalived.conf:
    content: |
      global_defs {
        vrrp_version 3
        enable_script_security
        script_user nobody nogroup
      }
      vrrp_script ingress {
        script "/usr/bin/wget -q -O /dev/null http://127.0.0.1:${HTTP_PORT:-80}/.well-known/essaim/health"
        interval 1
        fall 3
        init_fail
      }
      vrrp_instance visitors {
        interface ${INTERFACE:?name the interface of the nodes, such as eth0}
        virtual_router_id ${ROUTER_ID:-80}
        advert_int 0.5
        # Each move breaks the open connections, so the address does not return to a node that comes back.
        state BACKUP
        nopreempt
        virtual_ipaddress {
          ${ADDRESS:?name a free address in the network of the nodes}
        }
        track_script {
          ingress
        }
      }
