import net, { type AddressInfo, createServer } from 'node:net'
import { runInNewContext } from 'node:vm'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { openProxy } from '../../../../../bench/links/proxy.ts'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { ListenError } from '../../../../../src/base/transport/errors.ts'
import { openLibp2p } from '../../../../../src/base/transport/mesh/libp2p.ts'
import {
  generateIdentity,
  peerIdOf,
  prologueOf
} from '../../../../../src/base/transport/mesh/libp2p-host.ts'
import { longTest } from '../../../../long-test.ts'
import {
  freePort,
  type Libp2pFixture,
  libp2pFixture,
  until
} from '../../../../support/transport/libp2p-fixture.ts'
import { Recorder } from '../../../../support/transport/transport-harness.ts'

let stage: Libp2pFixture
const key = (fill: number): Uint8Array => new Uint8Array(32).fill(fill)

async function within1s(holds: () => boolean, what: string): Promise<void> {
  const start = performance.now()
  await until(holds, what)
  expect(performance.now() - start).toBeLessThan(1_000)
}

beforeEach(async () => {
  stage = await libp2pFixture()
})
afterEach(() => stage.close())

test('only peers with the same cluster key complete the handshake', async () => {
  const keys = [key(1), key(1), key(2), undefined]
  const recorders: Recorder[] = []
  for (const clusterKey of keys) {
    recorders.push(new Recorder(await stage.openWith({ clusterKey }), 'x'))
  }
  const [a, friend, ...strangers] = recorders as [Recorder, Recorder, ...Recorder[]]
  friend.transport.dial(a.address())
  await until(() => friend.links.size === 1, 'the link of the friend')
  for (const stranger of strangers) {
    stranger.transport.dial(a.address())
    a.transport.dial(stranger.address())
    await until(() => stranger.failures.length === 1, 'the refusal')
    expect(stranger.failures).toEqual([{ address: a.address(), failure: 'wrong-key' }])
    expect(stranger.links.size).toBe(0)
  }
  await until(() => a.failures.length === 2, 'our own refusals')
  expect(a.failures.map(({ failure }) => failure)).toEqual(['wrong-key', 'wrong-key'])
  expect(a.links.size).toBe(1)
})

longTest('both sides report a slow handshake while it makes progress', async () => {
  const a = new Recorder(await stage.open('node'), 'a')
  const b = new Recorder(await stage.open('node'), 'b')
  const reports = (ms: number) => [a, b].map((it) => it.transport.hasHandshakeOlderThan?.(ms))
  const port = Number(/tcp\/(\d+)/.exec(a.address())?.[1])
  const proxy = await openProxy(port, () => ({ roundTripMs: 500, mbitPerSecond: 10 }))
  b.transport.dial(`/ip4/127.0.0.1/tcp/${proxy}`)
  await until(() => reports(1_100).every(Boolean), 'the handshake')
  expect(reports(60_000)).toEqual([false, false])
  await until(() => b.links.size === 1, 'the link')
  expect(reports(0)).toEqual([false, false])
  const silent = net.connect(port, '127.0.0.1').resume()
  await until(() => reports(0).some(Boolean), 'the silent connection')
  await until(() => !reports(0).some(Boolean), 'the end of its progress')
  expect(silent.readyState).toBe('open')
  silent.destroy()
})

test('nodes can still connect when the client limit is reached', async () => {
  const bounds = { clientsMax: 2 }
  const a = new Recorder(await stage.openWith({ bounds }), 'a')
  const clients: Recorder[] = []
  for (const name of ['x', 'y', 'z']) clients.push(new Recorder(await stage.open('client'), name))
  for (const client of clients.slice(0, 2)) client.transport.dial(a.address())
  await until(() => a.links.size === 2, 'two clients')
  const [, , late] = clients as [Recorder, Recorder, Recorder]
  late.transport.dial(a.address())
  await until(() => late.failures.length === 1, 'the refusal')
  expect(late.failures).toEqual([{ address: a.address(), failure: 'too-many-clients' }])
  const b = new Recorder(await stage.open('node'), 'b')
  b.transport.dial(a.address())
  await until(() => b.links.size === 1, 'the link of a node')
  clients[0]?.transport.close(a.transport.self, 'done')
  await until(() => a.links.size === 2, 'a free client slot')
  late.transport.dial(a.address())
  await until(() => late.links.size === 1, 'the client that was late')
})

test('connections that never finish their handshake count towards the socket limit', async () => {
  const a = new Recorder(await stage.openWith({ socketsMax: 2 }), 'a')
  const port = Number(/tcp\/(\d+)/.exec(a.address())?.[1])
  const sockets = [1, 2, 3].map(() =>
    net
      .connect(port, '127.0.0.1')
      .on('error', () => {})
      .resume()
  )
  await until(() => sockets.some(({ closed }) => closed), 'the refusal')
  expect(sockets.filter(({ closed }) => closed)).toHaveLength(1)
  for (const socket of sockets) socket.destroy()
})

test('the prologue depends on the key and is never empty', async () => {
  const all = await Promise.all([undefined, key(1), key(2)].map(prologueOf))
  expect(new Set(all.map((bytes) => Buffer.from(bytes).toString('hex'))).size).toBe(3)
  expect(all[0]?.length).toBeGreaterThan(0)
  expect(Buffer.from(await prologueOf(key(1)))).toEqual(Buffer.from(all[1] as Uint8Array))
})

test('an address with the wrong peer id fails the handshake', async () => {
  const [a, b] = [await stage.open('node'), await stage.open('node')]
  const [dialler, listener] = [new Recorder(a, 'a'), new Recorder(b, 'b')]
  const other = peerIdOf(await generateIdentity())
  const address = listener.address().replace(/\/p2p\/.*$/, `/p2p/${other}`)
  dialler.transport.dial(address)
  await until(() => dialler.failures.length === 1, 'the refusal')
  expect(dialler.failures).toEqual([{ address, failure: 'wrong-peer' }])
})

test('an invalid address is reported as unreachable, asynchronously', async () => {
  const a = new Recorder(await stage.open('node'), 'a')
  for (const address of ['', 'nonsense', '/ip4/1.2.3.4', '/p2p/xyz', '/ip4/127.0.0.1/udp/9']) {
    a.failures.length = 0
    a.transport.dial(address)
    expect(a.failures).toEqual([])
    await until(() => a.failures.length === 1, `the answer to "${address}"`)
    expect(a.failures).toEqual([{ address, failure: 'unreachable' }])
  }
})

test('two dials to one peer by different addresses make one link and no failure', async () => {
  const listen = [
    `/ip4/127.0.0.1/tcp/${await freePort()}`,
    `/ip4/127.0.0.1/tcp/${await freePort()}`
  ]
  const b = new Recorder(await stage.openWith({ listen }), 'b')
  const a = new Recorder(await stage.open('node'), 'a')
  expect(b.transport.addresses().length).toBe(2)
  for (const address of b.transport.addresses()) a.transport.dial(address)
  for (const address of listen) a.transport.dial(address)
  await until(() => a.links.size === 1 && b.links.size === 1, 'the link')
  await stage.settle()
  expect([a.ups.length, b.ups.length, a.downs.length, a.failures.length]).toEqual([1, 1, 0, 0])
  // No dial is stuck, so each address can be dialled again.
  for (const address of [...listen, ...b.transport.addresses()]) {
    a.transport.close(b.transport.self, 'again')
    await until(() => a.links.size === 0 && b.links.size === 0, 'the end')
    a.transport.dial(address)
    await until(() => a.links.size === 1 && b.links.size === 1, `a link by ${address}`)
  }
})

test('an announced address replaces the listen address', async () => {
  const transport = await stage.openWith({ announce: ['/dns4/node1.example/tcp/7101'] })
  expect(transport.addresses()).toEqual([`/dns4/node1.example/tcp/7101/p2p/${transport.self}`])
})

test('a failed dial reports its cause promptly', async () => {
  const a = new Recorder(await stage.open('node'), 'a')
  const greetings = [
    'HTTP/1.1 400 Bad Request\r\n\r\n',
    'SSH-2.0-OpenSSH_9.9\r\n',
    '\x15\x03\x01\0\x02\x02F'
  ]
  for (const greeting of greetings) {
    const server = createServer((socket) => void socket.on('error', () => {}).write(greeting))
    await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
    const { port } = server.address() as AddressInfo
    a.transport.dial(`/ip4/127.0.0.1/tcp/${port}`)
    await within1s(() => a.failures.length > 0, 'the answer to a strange greeting')
    expect(a.failures.pop()?.failure).toBe(greeting.startsWith('SSH') ? 'not-keymesh' : 'http-port')
    server.close()
  }
  a.transport.dial(stage.deadAddress)
  await within1s(() => a.failures.length > 0, 'the refusal')
  expect(a.failures.pop()?.failure).toBe('refused')
  a.transport.dial('/dns4/no-such-host.invalid/tcp/7101')
  await until(() => a.failures.length > 0, 'the answer of the resolver')
  expect(a.failures.pop()?.failure).toBe('unknown-host')
})

test('a dial to a server that sends nothing times out', async () => {
  const server = createServer((socket) => void socket.on('error', () => {}))
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  const { port } = server.address() as AddressInfo
  const a = new Recorder(await stage.openWith({ bounds: { upgradeTimeoutMs: 200 } }), 'a')
  a.transport.dial(`/ip4/127.0.0.1/tcp/${port}`)
  await until(() => a.failures.length > 0, 'the end of the dial')
  expect(a.failures[0]?.failure).toBe('timed-out')
  server.close()
})

test('if listening fails on all addresses, the error has each reason', async () => {
  const first = await stage.open('node')
  const [address = ''] = first.addresses()
  const taken = address.replace(/\/p2p\/.*$/, '')
  const nowhere = '/ip4/192.0.2.1/tcp/0'
  const opening = stage.openWith({ listen: [taken, nowhere] })
  await expect(opening).rejects.toThrow(ListenError)
  await expect(opening).rejects.toMatchObject({
    failures: [
      { address: taken, problem: 'in-use' },
      { address: nowhere, problem: 'not-available' }
    ]
  })
})

test('if listening fails on one address, it is reported and the others work', async () => {
  const nowhere = '/ip4/192.0.2.1/tcp/0'
  const a = await stage.openWith({ listen: [nowhere, '/ip4/127.0.0.1/tcp/0'] })
  expect(a.listenFailures).toMatchObject([{ address: nowhere, problem: 'not-available' }])
  expect(a.addresses()).toEqual([expect.stringMatching(/^\/ip4\/127.0.0.1\/tcp\/\d+\/p2p\//)])
})

test('a DNS name in a listen address is announced', async () => {
  const a = await stage.openWith({ listen: ['/dns4/localhost/tcp/0'] })
  expect(a.addresses()).toEqual([
    expect.stringMatching(new RegExp(`^/dns4/localhost/tcp/\\d+/p2p/${a.self}$`))
  ])
})

test('a dial that arrives before start is answered after start', async () => {
  const late = await stage.open('node')
  const early = new Recorder(await stage.open('node'), 'early')
  early.transport.dial(late.addresses()[0] ?? '')
  await stage.settle()
  expect(early.links.size).toBe(0)
  const recorder = new Recorder(late, 'late')
  await until(() => early.links.size === 1 && recorder.links.size === 1, 'the link')
})

longTest('repeated crossing dials and closes leave one link per pair', async () => {
  const all: Recorder[] = []
  for (let i = 0; i < 4; i++) all.push(new Recorder(await stage.open('node'), `node ${i}`))
  const dialAll = (): void => {
    for (const from of all) {
      for (const to of all) if (from !== to) from.transport.dial(to.address())
    }
  }
  for (let round = 0; round < 6; round++) {
    dialAll()
    const isFullyLinked = (): boolean => all.every(({ links }) => links.size === all.length - 1)
    const redialTimer = setInterval(dialAll, 50)
    try {
      await until(isFullyLinked, 'a link for every pair')
    } finally {
      clearInterval(redialTimer)
    }
    await stage.settle()
    expect(isFullyLinked()).toBe(true)
    for (const { frames } of all) frames.length = 0
    for (const from of all) {
      for (const to of all) if (from !== to) from.transport.send(to.transport.self, [utf8('x')])
    }
    await until(() => all.every(({ frames }) => frames.length === all.length - 1), 'all frames')
    for (const [i, from] of all.entries()) {
      for (const to of all.slice(i + 1)) from.transport.close(to.transport.self, 'again')
    }
    await until(() => all.every(({ links }) => links.size === 0), 'the end of all links')
  }
  expect(all.flatMap(({ violations }) => violations)).toEqual([])
})

test('under jsdom, the error names the environment as the cause', async () => {
  const { Uint8Array: own } = globalThis
  const options = { privateKey: undefined, listen: [], announce: [], clusterKey: undefined }
  let opening: Promise<unknown>
  try {
    Object.assign(globalThis, { Uint8Array: runInNewContext('Uint8Array') })
    opening = openLibp2p({ ...options, role: 'client' })
  } finally {
    Object.assign(globalThis, { Uint8Array: own })
  }
  await expect(opening).rejects.toThrow('jsdom')
})
