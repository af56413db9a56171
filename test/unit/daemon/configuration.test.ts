import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { readCommandLine } from '../../../src/daemon/config/command-line.ts'
import { flagByKey } from '../../../src/daemon/config/flags.ts'

function withConfigFile<T>(text: string, run: (file: string) => T): T {
  const directory = mkdtempSync(join(tmpdir(), 'essaim-config-'))
  try {
    const file = join(directory, 'daemon.json')
    writeFileSync(file, text)
    return run(file)
  } finally {
    rmSync(directory, { recursive: true })
  }
}

const read = (...argv: string[]) =>
  readCommandLine(['--config-file', '/dev/null/none', ...argv].slice(argv.includes('--config-file') ? 2 : 0), 'test')

describe('flags', () => {
  test('lists repeat, flags take an optional value', () => {
    const { configuration } = withConfigFile('{}', (file) =>
      read('--config-file', file, '-H', 'unix:///a', '-H', 'tcp://127.0.0.1:99', '--tls=false', '-D', '--label', 'a=b'),
    )
    assert.deepEqual(configuration.hosts, ['unix:///a', 'tcp://127.0.0.1:99'])
    assert.equal(configuration.tls.enabled, false)
    assert.equal(configuration.logLevel, 'debug')
    assert.deepEqual(configuration.labels, ['a=b'])
  })

  test('a short flag may have its value after an equals sign', () => {
    const { configuration } = withConfigFile('', (file) => read('--config-file', file, '-H=unix:///a', '-D'))
    assert.deepEqual(configuration.hosts, ['unix:///a'])
    assert.equal(configuration.logLevel, 'debug')
  })

  test('a flag without a value is true, also one that begins with no-', () => {
    const { configuration } = withConfigFile('', (file) => read('--config-file', file, '--no-new-privileges', '--init'))
    assert.equal(configuration.noNewPrivileges, true)
    assert.equal(configuration.init, true)
  })

  test('an empty file sets nothing', () => {
    const [empty, plain] = ['', '{}'].map((text) => withConfigFile(text, (file) => read('--config-file', file)))
    assert.deepEqual({ ...empty, configFile: '' }, { ...plain, configFile: '' })
  })

  test('proxies come from flags, or from their object in the file', () => {
    const text = '{"proxies": {"http-proxy": "http://p:1", "no-proxy": "example.org"}}'
    const { configuration } = withConfigFile(text, (file) => read('--config-file', file, '--https-proxy', 'http://q:2'))
    assert.deepEqual(configuration.proxies, { http: 'http://p:1', https: 'http://q:2', exceptions: 'example.org' })
    assert.throws(() => withConfigFile('{"proxies": 1}', (file) => read('--config-file', file)), /must be an object/)
    const conflicting = (file: string): unknown => read('--config-file', file, '--http-proxy', 'http://me:secret@q:2')
    assert.throws(() => withConfigFile(text, conflicting), /from flag: http:..xxxxx:xxxxx@q:2/)
  })

  for (const text of ['{"features": {"cdi": false}}', '{"cdi-spec-dirs": []}']) {
    test(`${text} turns CDI off`, () => {
      const { configuration } = withConfigFile(text, (file) => read('--config-file', file))
      assert.deepEqual([configuration.cdiDirectories, configuration.warnings], [[], []])
    })
  }

  for (const [argument, message] of [
    ['--bip6=10.0.0.1/8', /--bip6: .* is not an IPv6 CIDR/],
    ['--bip=10.0.0.300/8', /--bip: .* is not an IPv4 CIDR/],
    ['--default-gateway=router', /is not an IPv4 address/],
    ['--default-network-opt=mtu', /is not driver=option=value/],
    ['--storage-driver=btrfs', /overlay2 is the only storage driver/],
    ['--mtu=70000', /--mtu must be an integer from 0 to 65535/],
    ['--label=novalue', /a label is key=value/],
    ['--default-address-pool=base=10.0.0.0/8', /must be base=CIDR,size=n/],
    ['--default-ulimit=nofile=9:3', /soft not above hard/],
    ['--default-ulimit=files=3', /invalid ulimit type: files/],
    ['--default-ulimit=nofile=', /must be name=soft/],
    ['--default-ulimit=nofile=1.5', /must be name=soft/],
    ['--dns=resolver', /--dns: "resolver" is not an IP address/],
    ['--insecure-registry=http://r', /should not contain/],
    ['--insecure-registry=10.0.0.0/33', /prefix length/],
    ['--node-generic-resource=gpu', /must be kind=value/],
    ['--node-generic-resource=a=b=c', /must be kind=value/],
    ['--node-generic-resource=gpu=-1', /must not be negative/],
    ['--data-root=relative', /--data-root must be an absolute path/],
    ['--host=http://x', /unable to parse host/],
    ['--debug=maybe', /invalid argument "maybe" for "--debug" flag/],
    ['--default-shm-size=lots', /is not a size/],
  ] as const) {
    test(`${argument} is refused`, () => {
      assert.throws(() => withConfigFile('{}', (file) => read('--config-file', file, argument)), message)
    })
  }

  for (const argument of [
    '--icc=true',
    '--storage-driver=overlay2',
    '--selinux-enabled=false',
    '--exec-opt=native.cgroupdriver=cgroupfs',
  ]) {
    test(`${argument} matches the fixed behaviour and is accepted`, () => {
      withConfigFile('{}', (file) => read('--config-file', file, argument))
    })
  }

  test('each kind of generic resource has either names or one count', () => {
    const resources = (...entries: string[]): unknown =>
      withConfigFile(JSON.stringify({ 'node-generic-resources': entries }), (file) => read('--config-file', file))
        .configuration.genericResources
    assert.deepEqual(resources('gpu=a', 'ssd = 3', 'gpu=b'), [
      { kind: 'gpu', named: 'a' },
      { kind: 'ssd', discrete: 3 },
      { kind: 'gpu', named: 'b' },
    ])
    assert.throws(() => resources('gpu=a', 'gpu=2'), { code: 'configuration' })
    assert.throws(() => resources('gpu=1', 'gpu=2'), { code: 'configuration' })
  })

  test('a flag without a meaning here is accepted with a warning', () => {
    const { configuration } = withConfigFile('{}', (file) => read('--config-file', file, '--live-restore'))
    assert.deepEqual(configuration.warnings, ['--live-restore has no effect: containers always outlive the daemon'])
  })
})

describe('daemon.json', () => {
  test('daemon.json has the keys that dockerd has', () => {
    const text = JSON.stringify({
      'insecure-registries': ['r:5000'],
      'log-opts': { 'max-size': '1m' },
      'default-ulimits': { nofile: { Name: 'nofile', Soft: 10, Hard: 20 } },
      'default-address-pools': [{ base: '172.30.0.0/16', size: 24 }],
      debug: true,
    })
    const { configuration } = withConfigFile(text, (file) => read('--config-file', file))
    assert.deepEqual(configuration.insecureRegistries, ['r:5000'])
    assert.deepEqual(configuration.logOptions, { 'max-size': '1m' })
    assert.deepEqual(configuration.ulimits, [{ name: 'nofile', soft: 10, hard: 20 }])
    assert.deepEqual(configuration.addressPools, [{ base: '172.30.0.0/16', size: 24 }])
    assert.equal(configuration.logLevel, 'debug')
  })
  test('an unknown key is named', () => {
    assert.throws(
      () => withConfigFile('{"colour":"red"}', (file) => read('--config-file', file)),
      /don't match any configuration option: colour/,
    )
  })
  test('different values in a flag and in the file are a conflict', () => {
    assert.throws(
      () => withConfigFile('{"mtu":1400}', (file) => read('--config-file', file, '--mtu=1300')),
      /specified both as a flag and in the configuration file: mtu: \(from flag: 1300, from file: 1400\)/,
    )
  })
  test('the same value in a flag and in the file is a conflict too', () => {
    assert.throws(
      () => withConfigFile('{"mtu":1400}', (file) => read('--config-file', file, '--mtu=1400')),
      /mtu: \(from flag: 1400, from file: 1400\)/,
    )
  })
  test('search domains are checked and normalised', () => {
    const search = (...domains: string[]): readonly string[] =>
      withConfigFile(JSON.stringify({ 'dns-search': domains }), (file) => read('--config-file', file)).configuration.dns
        .search
    assert.deepEqual(search(' a-1.example.com. ', '.'), ['a-1.example.com', '.'])
    for (const bad of ['', '1.2.3', '-a.b', 'a-.b', 'a..b', 'a b', 'a\nnameserver', 'a'.repeat(255)])
      assert.throws(() => search(bad), /--dns-search: .* is not a valid domain/s, bad)
  })
  test('a file that was named and is missing is an error', () => {
    assert.throws(() => read('--config-file', '/nonexistent/daemon.json'), { code: 'ENOENT' })
  })
  test('a restriction in the file is refused as on the command line', () => {
    assert.throws(
      () => withConfigFile('{"selinux-enabled":true}', (file) => read('--config-file', file)),
      /--selinux-enabled=true is not supported/,
    )
  })
  test('plural keys belong to their flags', () => {
    assert.equal(flagByKey('registry-mirrors')?.name, 'registry-mirror')
  })
})
