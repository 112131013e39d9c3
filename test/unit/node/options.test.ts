import { expect, test } from 'vitest'
import { checkOptions, InvalidOptions, type NodeOptions } from '../../../src/node/options.ts'

const KEY = '0123456789abcdef'.repeat(4)

const check = (options: Partial<NodeOptions>) => checkOptions({ data: 'd', ...options })

test('by default a node listens on loopback and does not bootstrap', () => {
  expect(check({})).toEqual({
    data: 'd',
    ui: true,
    allowOrigins: [],
    listen: ['/ip4/127.0.0.1/tcp/7101'],
    announce: [],
    clientListen: ['/ip4/127.0.0.1/tcp/7201'],
    clientAnnounce: [],
    seeds: [],
    formation: { bootstrap: false, expect: 1, partitions: 64, replicas: 3 },
    http: { host: '127.0.0.1', port: 8101 },
    httpToken: undefined,
    zone: '',
    redisScriptMs: 5_000,
    scrubMs: 86_400_000,
    slowMs: 1_000,
    clusterKey: undefined
  })
})

test('bootstrap auto requires seeds and excludes expect', () => {
  const seeds = ['/ip4/10.0.0.1/tcp/7101']
  expect(check({ bootstrap: 'auto', seeds }).formation.bootstrap).toBe('auto')
  expect(() => check({ bootstrap: 'auto' })).toThrow(/auto requires seeds/)
  expect(() => check({ bootstrap: 'auto', seeds, expect: 3 })).toThrow(/not with --bootstrap auto/)
})

test.each([
  [{}, undefined],
  [{ listen: ['/ip4/0.0.0.0/tcp/7101'], insecure: true }, 2_500],
  [{ listen: ['/ip4/127.0.0.1/tcp/0'] }, 0],
  [{ listen: ['/ip4/127.0.0.1/tcp/0', '/ip4/127.0.0.1/tcp/7101'] }, undefined],
  [{ listen: ['/ip4/127.0.0.1/tcp/0'], seeds: ['/ip4/127.0.0.1/tcp/7101'] }, undefined],
  [{ listen: ['/ip4/127.0.0.1/tcp/0'], announce: ['/ip4/127.0.0.1/tcp/7101'] }, undefined]
])('a bootstrapping node with %j has listenMs %s', (options, ms) => {
  expect(check({ bootstrap: true, ...options }).formation.listenMs).toBe(ms)
})

test('a cluster key is 32 bytes or their hex digits', () => {
  const bytes = Uint8Array.from({ length: 32 }, (_, i) => [0x01, 0x23, 0x45, 0x67][i % 4] ?? 0)
  expect(check({ clusterKey: '01234567'.repeat(8) }).clusterKey).toEqual(bytes)
  expect(check({ clusterKey: bytes }).clusterKey).toEqual(bytes)
})

test.each([
  ['127.0.0.1:0', '127.0.0.1', 0],
  ['localhost:80', 'localhost', 80],
  ['[::1]:8101', '::1', 8101],
  ['[0:0:0:0:0:0:0:1]:1', '0:0:0:0:0:0:0:1', 1]
])('http %s needs no token', (http, host, port) => {
  expect(check({ http }).http).toEqual({ host, port })
})

test('http off disables the API', () => {
  expect(check({ http: 'off' }).http).toBeUndefined()
})

test('non-loopback addresses require a key or token, or insecure', () => {
  const open = { listen: ['/ip4/10.0.0.1/tcp/7101'], http: 'off' }
  expect(() => check(open)).toThrow(/cluster key/)
  expect(check({ ...open, clusterKey: KEY }).listen).toEqual(open.listen)
  expect(check({ ...open, insecure: true }).listen).toEqual(open.listen)
  for (const http of ['0.0.0.0:80', '[::]:80', 'example.org:80', '[fe80::1]:80']) {
    expect(() => check({ http })).toThrow(/token/)
    expect(check({ http, httpToken: 'secret' }).http?.port).toBe(80)
  }
})

test.each<[Partial<NodeOptions>, RegExp]>([
  [{ data: '' }, /data/],
  [{ listen: [] }, /listen/],
  [{ listen: ['127.0.0.1'] }, /listen: must be HOST:PORT or a multiaddr/],
  [{ listen: ['/ip4/127.0.0.1/udp/7101'] }, /listen: must be HOST:PORT or a multiaddr/],
  [{ listen: ['/ip4/127.0.0.1/tcp/70000'] }, /listen: must be HOST:PORT or a multiaddr/],
  [{ seeds: ['/ip4/300.0.0.1/tcp/1'] }, /seed: must be HOST:PORT or a multiaddr/],
  [{ seeds: ['/ip4/127.0.0.1/tcp/0'] }, /seed: must be HOST:PORT or a multiaddr/],
  [{ seeds: ['/ip6/1:2:3/tcp/1'] }, /seed: must be HOST:PORT or a multiaddr/],
  [{ seeds: ['/dns4/-/tcp/1'] }, /seed: must be HOST:PORT or a multiaddr/],
  [{ seeds: ['/ip4/127.0.0.1/tcp/1/p2p/0O'] }, /seed: must be HOST:PORT or a multiaddr/],
  [{ announce: ['nonsense'] }, /announce: must be HOST:PORT or a multiaddr/],
  [{ http: 'localhost' }, /http: must be HOST:PORT/],
  [{ http: '127.0.0.1:' }, /http: must be HOST:PORT/],
  [{ http: '127.0.0.1:99999' }, /http: must be HOST:PORT/],
  [{ http: '::1:80' }, /http: must be HOST:PORT/],
  [{ httpToken: 'two words' }, /token/],
  [{ httpToken: ['new', ''] }, /printable ASCII/],
  [{ httpToken: [] }, /the new and the old one, not 0/],
  [{ httpToken: ['a', 'b', 'c'] }, /the new and the old one, not 3/],
  [{ partitions: 48 }, /power of two/],
  [{ partitions: 0 }, /partitions: must be/],
  [{ partitions: 8192 }, /partitions: must be/],
  [{ replicas: 1.5 }, /replicas: must be/],
  [{ slowMs: -1 }, /slow-ms: must be/],
  [{ slowMs: 0.5 }, /slow-ms: must be/],
  [{ expect: 3 }, /--bootstrap/],
  [{ clusterKey: 'abc' }, /64 hex digits/],
  [{ clusterKey: KEY.slice(2) }, /64 hex digits/],
  [{ clusterKey: new Uint8Array(31) }, /64 hex digits/],
  [{ zone: 'z'.repeat(257) }, /zone/],
  [{ zone: 'a\nb' }, /zone: must be one line/]
])('%o is refused', (options, line) => {
  expect(() => check(options)).toThrow(InvalidOptions)
  expect(() => check(options)).toThrow(line)
})

test('rejects unknown option names and strings in place of booleans', () => {
  const misspelt = { seed: ['/ip4/127.0.0.1/tcp/1'] } as Partial<NodeOptions>
  expect(() => check(misspelt)).toThrow(/^seed: no such option; the options are: .*seeds/)
  const text = { bootstrap: 'false' } as unknown as Partial<NodeOptions>
  expect(() => check(text)).toThrow(/^bootstrap: must be true, false or 'auto'/)
})

test('accepts HOST:PORT and a bare port', () => {
  const { http, listen, seeds, announce } = checkOptions({
    data: 'd',
    http: 8101,
    listen: 'localhost:7101',
    seeds: ['10.0.0.1:7101', '[::1]:7101', '/ip4/10.0.0.2/tcp/7101'],
    announce: 'db1.example.com:7101'
  })
  expect(http).toEqual({ host: '127.0.0.1', port: 8_101 })
  expect(listen).toEqual(['/dns/localhost/tcp/7101'])
  expect(seeds).toEqual(['/ip4/10.0.0.1/tcp/7101', '/ip6/::1/tcp/7101', '/ip4/10.0.0.2/tcp/7101'])
  expect(announce).toEqual(['/dns/db1.example.com/tcp/7101'])
  for (const seed of ['db1.example.com', ':7101', 'a b:1', '10.0.0.1:99999', 'a:0']) {
    expect(() => checkOptions({ data: 'd', seeds: seed }), seed).toThrow(
      'seed: must be HOST:PORT or a multiaddr'
    )
  }
})

test.each([
  [{}, ['/dns/host/tcp/9100']],
  [{ clientListen: '127.0.0.1:6000' }, ['/dns/host/tcp/6000']],
  [{ clientListen: '127.0.0.1:0' }, []],
  [{ clientAnnounce: 'proxy:443' }, ['/dns/proxy/tcp/443']]
])('the announced client address follows --announce: %o', (options, clientAnnounce) => {
  expect(checkOptions({ data: 'd', announce: 'host:9000', ...options })).toMatchObject({
    clientAnnounce
  })
})

test('an audit setting without an audit log is refused', () => {
  expect(() => checkOptions({ data: 'd', auditRequired: true })).toThrow('needs --audit')
})

test.each(['https://s3.example.com', 's3.example.com:9000', '*.example.com', '10.0.0.1', ''])(
  'the S3 domain %j is refused',
  (s3Domains) => expect(() => check({ s3Domains })).toThrow(/must be a host name/)
)
