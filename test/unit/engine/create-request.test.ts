import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ID, whole } from './whole-request.ts'

const IMAGE = {
  Entrypoint: ['/entry'],
  Cmd: ['default'],
  Env: ['A=1', 'B=2'],
  Labels: { x: 'image', y: 'image' },
  User: 'web',
  OnBuild: ['RUN x'],
  Healthcheck: { Test: ['CMD', 'a'], Interval: 5e9 },
}

test("the image's entrypoint runs the user's command", () => {
  const { path, args } = whole({ Cmd: ['own', 'arg'] }, IMAGE)
  assert.deepEqual([path, args], ['/entry', ['own', 'arg']])
})

test("a custom entrypoint drops the image's command", () => {
  const { path, args } = whole({ Entrypoint: ['/own'], Cmd: null }, IMAGE)
  assert.deepEqual([path, args], ['/own', []])
})

test("an empty entrypoint takes the image's away", () => {
  const { path } = whole({ Entrypoint: [''], Cmd: ['sh'] }, IMAGE)
  assert.equal(path, 'sh')
})

test("environment and labels override the image's, and a bare name replaces the image's value, as in Docker", () => {
  const { config } = whole({ Env: ['B=3', 'C=4', 'A'], Labels: { y: 'own' } }, IMAGE)
  assert.deepEqual(config.Env, ['B=3', 'C=4', 'A'])
  assert.deepEqual(config.Labels, { x: 'image', y: 'own' })
})

test('health is merged field by field', () => {
  const { config } = whole({ Healthcheck: { Retries: 7 } }, IMAGE)
  assert.deepEqual(config.Healthcheck, { Test: ['CMD', 'a'], Interval: 5e9, Retries: 7 })
})

test("omitted fields have Docker's defaults", () => {
  const { config, hostConfig, endpoints } = whole({})
  assert.equal(config.Hostname, ID.slice(0, 12))
  assert.equal(hostConfig.NetworkMode, 'bridge')
  assert.equal(hostConfig.RestartPolicy.Name, 'no')
  assert.equal(hostConfig.IpcMode, 'private')
  assert.deepEqual(endpoints, { bridge: {} })
})

test('a memory limit implies a swap limit', () => {
  assert.equal(whole({ HostConfig: { Memory: 1e8 } }).hostConfig.MemorySwap, 2e8)
})

test('networks are taken from the mode, from endpoints, or both', () => {
  assert.deepEqual(whole({ HostConfig: { NetworkMode: 'net' } }).endpoints, { net: {} })
  assert.deepEqual(
    whole({
      HostConfig: { NetworkMode: 'net' },
      NetworkingConfig: { EndpointsConfig: { net: { Aliases: ['a'] }, other: {} } },
    }).endpoints,
    { net: { Aliases: ['a'] }, other: {} },
  )
  assert.deepEqual(
    whole({
      HostConfig: { NetworkMode: 'default' },
      NetworkingConfig: { EndpointsConfig: { default: { Aliases: ['a'] } } },
    }).endpoints,
    { bridge: { Aliases: ['a'] } },
  )
  assert.deepEqual(whole({ HostConfig: { NetworkMode: 'container:x' } }).endpoints, {})
  assert.deepEqual(whole({ NetworkDisabled: true }).endpoints, {})
})

test('a MAC address is that of the main network', () => {
  assert.deepEqual(whole({ MacAddress: '02:00:00:00:00:01' }).endpoints, {
    bridge: { MacAddress: '02:00:00:00:00:01' },
  })
})

test('a published port is exposed as well', () => {
  assert.deepEqual(
    whole({ HostConfig: { PortBindings: { '80/tcp': [{ HostIp: '', HostPort: '8080' }] } } }).config.ExposedPorts,
    { '80/tcp': {} },
  )
})

test('every form of an unlimited PidsLimit becomes null', () => {
  for (const PidsLimit of [undefined, null, 0, -1])
    assert.equal(whole({ HostConfig: { PidsLimit } }).hostConfig.PidsLimit, null)
  assert.equal(whole({ HostConfig: { PidsLimit: 9 } }).hostConfig.PidsLimit, 9)
})
