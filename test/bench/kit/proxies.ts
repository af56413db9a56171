/**
 * Other proxies, configured by hand for the same job as Essaim's. They terminate TLS, choose a route by its host, set
 * the X-Forwarded-* headers, and keep connections to the task open. None writes an access log.
 */
import { spawn, spawnSync, type ChildProcess } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { TASK_PORT } from '../../kit/http-proxy.ts'

const TASK = `127.0.0.2:${TASK_PORT}`
const HAPROXY_DEFAULTS = 'defaults\nmode http\ntimeout connect 3s\ntimeout client 1m\ntimeout server 1m'

export interface OtherProxy {
  readonly port: number
  readonly command: readonly [string, ...string[]]
  /** Returns the content of its files. `site.pem` has the key and the certificate. */
  files(hosts: readonly string[]): Readonly<Record<string, string>>
}

const each = (hosts: readonly string[], line: (host: string) => string): string => hosts.map(line).join('\n')

/** The task: it responds immediately, so that the proxies do most of the work. */
export const ORIGIN: OtherProxy = {
  port: TASK_PORT,
  command: ['haproxy', '-f', 'origin.cfg'],
  files: () => ({
    'origin.cfg': `global\nnbthread 1\nmaxconn 1000\n${HAPROXY_DEFAULTS}
      frontend origin\nbind ${TASK}\nhttp-request return content-type text/plain string ${'x'.repeat(1_000)}`,
  }),
}

export const OTHER_PROXIES: Readonly<Record<string, OtherProxy>> = {
  'HAProxy by hand': {
    port: 1_443,
    command: ['haproxy', '-f', 'haproxy.cfg'],
    files: (hosts) => ({
      'hosts.map': each(hosts, (host) => `${host} ${host}`),
      'haproxy.cfg': `global\nmaxconn 1000\n${HAPROXY_DEFAULTS}
        frontend https
        bind :1443 ssl crt site.pem alpn h2,http/1.1
        http-request set-header x-forwarded-for %ci
        http-request set-header x-forwarded-proto https
        http-request set-header x-forwarded-host %[req.hdr(host)]
        http-request set-header x-forwarded-port 443
        http-request set-header x-real-ip %ci
        use_backend %[req.hdr(host),field(1,:),lower,map(hosts.map)]
        ${each(hosts, (host) => `backend ${host}\nserver task ${TASK}`)}`,
    }),
  },
  nginx: {
    port: 2_443,
    command: ['nginx', '-p', '.', '-c', 'nginx.conf'],
    files: (hosts) => ({
      'nginx.conf': `daemon off; pid nginx.pid; worker_processes auto; events {}
        http {
          access_log off; keepalive_requests 1000000; map_hash_max_size 8192;
          ${each(hosts, (host) => `upstream ${host} { server ${TASK}; keepalive 64; keepalive_requests 1000000; }`)}
          map $host $route { ${each(hosts, (host) => `${host} ${host};`)} }
          server {
            listen 2443 ssl http2 reuseport; ssl_certificate site.pem; ssl_certificate_key site.pem;
            location / {
              proxy_pass http://$route; proxy_http_version 1.1; proxy_set_header Connection "";
              proxy_set_header X-Forwarded-For $remote_addr; proxy_set_header X-Real-IP $remote_addr;
              proxy_set_header X-Forwarded-Proto https; proxy_set_header X-Forwarded-Host $host;
              proxy_set_header X-Forwarded-Port 443;
            }
          }
        }`,
    }),
  },
  Caddy: {
    port: 3_443,
    command: ['caddy', 'run'],
    files: (hosts) => ({
      Caddyfile: `{\nadmin off\nauto_https off\ndefault_sni ${hosts[0]!}\n}\n:3443 {\ntls site.pem site.pem
        ${each(hosts, (host) => `@${host} host ${host}\nreverse_proxy @${host} ${TASK}`)}\n}`,
    }),
  },
  Traefik: {
    port: 4_443,
    command: [
      'traefik',
      '--entrypoints.https.address=:4443',
      '--providers.file.filename=routes.yml',
      '--global.checknewversion=false',
    ],
    files: (hosts) => ({
      'routes.yml': `tls: { stores: { default: { defaultCertificate: { certFile: site.pem, keyFile: site.pem } } } }\nhttp:
  routers:\n${each(hosts, (host) => `    ${host}: { rule: 'Host(\`${host}\`)', service: ${host}, tls: {} }`)}
  services:\n${each(hosts, (host) => `    ${host}: { loadBalancer: { servers: [{ url: 'http://${TASK}' }] } }`)}`,
    }),
  },
}

export const isInstalled = ({ command }: OtherProxy): boolean => spawnSync('which', [command[0]]).status === 0

export function startProxy(
  { command: [program, ...args], files }: OtherProxy,
  hosts: readonly string[],
  directory: string,
): ChildProcess {
  for (const [name, content] of Object.entries(files(hosts))) writeFileSync(join(directory, name), `${content}\n`)
  return spawn(program, args, { cwd: directory, stdio: 'ignore', env: { PATH: process.env['PATH'], HOME: directory } })
}
