# The visitors of the quick start. They keep asking the HTTP ingress for the demo's site, so that the dashboard's plots
# have something to show. Now and then one asks for a page that does not exist.
version: '3.9'

services:
  crowd:
    image: essaim/demo:1
    environment:
      INGRESS: 198.18.55.11 198.18.55.21 198.18.55.22
    command:
      - sh
      - -c
      - |
        trap 'exit 0' TERM
        while sleep 1; do
          for node in $$INGRESS; do
            case $$((RANDOM % 20)) in 0) page=missing ;; [1-7]) continue ;; *) page= ;; esac
            wget -q -O /dev/null --header 'Host: demo.example.org' "http://$$node/$$page" 2>/dev/null
          done
        done
