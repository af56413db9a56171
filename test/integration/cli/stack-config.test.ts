/** `essaim stack config` prints the same as docker's client. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { parse } from 'yaml'
import { currentDirectory } from '../../../src/cli/stack/directory.ts'
import { loadComposeFiles } from '../../../src/shared/compose/load.ts'
import { longForm } from '../../../src/shared/compose/long-form.ts'
import { DOCKER, runCommand } from '../../kit/cluster.ts'
import { FILES, FORMS, RESOURCES, serviceOf } from './stack-forms.ts'

const directory = mkdtempSync('/tmp/essaim-stack-config-')
after(() => rmSync(directory, { recursive: true, force: true }))

const FILE = `version: "3.9"
services:
  short:
    image: x
    entrypoint: /bin/sh -c "a b"
    command: sleep 1
    environment: ["A=1", "B"]
    env_file: ./env
    labels: ["x=1", "y"]
    networks: [one, two]
    volumes: ["/anonymous", "/tmp:/a:ro", "vol:/v:nocopy", "./rel:/rel"]
    ports: ["80", "81:82/udp", "90-91:90-91"]
    secrets: [s]
    extra_hosts: { db: 10.1.1.1 }
    dns: 1.1.1.1
    dns_search: example.org
    tmpfs: /run
    healthcheck: { test: "curl x", disable: false, interval: 90s }
    sysctls: ["a.b=1"]
    ulimits: { nproc: 10, nofile: { soft: 1, hard: 2 } }
    tty: false
    stop_grace_period: 90s
    logging: { driver: json-file, options: { max-size: 1m } }
  long:
    image: "y:\${TAG:-1}"
    hostname: "{{.Node.Hostname}}"
    ports: [{ target: 90, published: 8082, protocol: udp, mode: host }]
    volumes:
      - { type: tmpfs, target: /scratch, tmpfs: { size: 1000000 } }
      - { type: bind, source: ./here, target: /there, read_only: true }
    secrets: [{ source: s, target: t, uid: "1", mode: 0400 }]
    configs: [{ source: c, target: /c }]
    networks: { one: { aliases: [site] }, two: {} }
    deploy:
      replicas: 2
      labels: ["k=v"]
      endpoint_mode: dnsrr
      restart_policy: { condition: on-failure, delay: 1s, max_attempts: 3, window: 10s }
      resources: { limits: { memory: 32M, cpus: "0.5", pids: 100 }, reservations: { memory: 1g, generic_resources: [{ discrete_resource_spec: { kind: gpu, value: 1 } }] } }
      update_config: { parallelism: 2, order: start-first, monitor: 500ms, failure_action: rollback, max_failure_ratio: 0.1, delay: 1s }
      rollback_config: { parallelism: 1 }
      placement: { constraints: [node.role == manager], preferences: [{ spread: node.labels.zone }], max_replicas_per_node: 2 }
networks:
  one: { ipam: { config: [{ subnet: 10.1.0.0/24 }] }, labels: ["a=b"], driver_opts: { x: 1 }, attachable: true }
  two: { external: true, name: other }
volumes: { vol: { labels: { a: b } } }
secrets: { s: { external: true } }
configs: { c: { file: ./c.txt } }
`

/** Forms that `docker stack deploy` does not pass on to a service. */
const MORE_FORMS: Readonly<Record<string, string>> = {
  ...FORMS,
  'memory as disks': 'tmpfs: [/run, /tmp]',
  'a kind of memory': 'shm_size: 64M',
  'more flags': 'domainname: d.c\n    ipc: host\n    privileged: true',
}

/** Where Docker's client differs from Compose, the output has Compose's meaning, as a deployment does. */
const AS_IN_COMPOSE: Readonly<Record<string, object>> = {
  'a command that would need a shell': { command: ['echo', 'a'], image: 'demo:1' },
  'no entry point': { entrypoint: [], image: 'demo:1' },
}

test('every documented syntax has the same meaning as in docker', async () => {
  const file = join(directory, 'forms.yml')
  const services = Object.values(MORE_FORMS).map((lines, at) => serviceOf(`s${at}`, lines))
  for (const [name, text] of Object.entries(FILES)) writeFileSync(join(directory, name), text)
  writeFileSync(file, `version: "3.13"\n${RESOURCES}services:\n${services.join('')}`)
  const docker = await runCommand(DOCKER, ['stack', 'config', '--compose-file', file], {
    env: { DOCKER_CONFIG: '/nonexistent' },
  })
  assert.equal(docker.status, 0, docker.stderr)
  const [reference, given] = [
    parse(docker.stdout),
    longForm(loadComposeFiles([file], { directory: currentDirectory(), environment: {}, stdin: '' })),
  ].map((whole) => (whole as { services: Record<string, unknown> }).services)
  for (const [at, what] of Object.keys(MORE_FORMS).entries())
    assert.deepEqual(given?.[`s${at}`], AS_IN_COMPOSE[what] ?? reference?.[`s${at}`], what)
})

test('a file in its long form is as docker prints it', async () => {
  const file = join(directory, 'stack.yml')
  writeFileSync(file, FILE)
  writeFileSync(join(directory, 'env'), 'E1=v\n')
  const docker = await runCommand(DOCKER, ['stack', 'config', '--compose-file', file], {
    env: { DOCKER_CONFIG: '/nonexistent' },
  })
  assert.equal(docker.status, 0, docker.stderr)
  assert.deepEqual(
    longForm(loadComposeFiles([file], { directory: currentDirectory(), environment: {}, stdin: '' })),
    parse(docker.stdout),
  )
})
