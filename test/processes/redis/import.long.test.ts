import { once } from 'node:events'
import { type AddressInfo, connect, createServer as createTcpServer } from 'node:net'
import { createServer } from 'node:tls'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { freePorts } from '../../../cluster/ports.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { createCertificate } from '../../support/transport/certificates.ts'
import { numbered, type SampleNode, startSampleNode, writeSamples } from './sample-node.ts'

// A second cluster stands in for Redis, so that the test needs no other program.

const sandbox = new NodeSandbox()
let source: SampleNode
let target: SampleNode

beforeAll(async () => {
  source = await startSampleNode(sandbox, 'source')
  target = await startSampleNode(sandbox, 'target')
})

afterAll(async () => {
  for (const { redis } of [source, target]) redis.disconnect()
  await sandbox[Symbol.asyncDispose]()
})

const importFrom = (address: string, ...flags: string[]) =>
  target.keymesh('import', '--from', `redis://${address}`, ...flags)

async function contentsOf({ redis }: SampleNode): Promise<unknown[]> {
  const keys = (await redis.keys('*')).filter((key) => key !== 'stream').sort()
  const dumps = await Promise.all(
    keys.map(async (key) => (await redis.dumpBuffer(key)).toString('base64'))
  )
  const stream = [
    redis.xrange('stream', '-', '+'),
    redis.xinfo('GROUPS', 'stream'),
    redis.xpending('stream', 'g')
  ]
  return [keys, dumps, await Promise.all(stream)]
}

test('an import copies all types, databases and TTLs, and can be repeated', async () => {
  const { redis } = source
  const elements = numbered(1200)
  await writeSamples(redis)
  await redis.rpush('list', ...elements)
  await redis.hset('hash', ...elements)
  await redis.mset('empty', '', 'long', 'abc'.repeat(800_000))
  await Promise.all(elements.map((element) => redis.xadd('stream', '*', 'n', element)))
  await redis.xgroup('CREATE', 'stream', 'g', '0')
  await redis.xreadgroup('GROUP', 'g', 'c', 'COUNT', 300, 'STREAMS', 'stream', '>')
  await redis.copy('{set}', 'elsewhere', 'DB', 3)

  expect((await importFrom(source.address, '--dry-run')).stdout).toBe('would import 11 keys\n')
  expect(await target.redis.dbsize()).toBe(0)
  expect(await importFrom(source.address)).toMatchObject({ code: 0, stdout: 'imported 11 keys\n' })
  expect((await importFrom(`${source.address}/0`)).stdout).toBe('imported 10 keys\n')
  expect(await contentsOf(target)).toEqual(await contentsOf(source))
  expect(await target.redis.ttl('string')).toBeGreaterThan(8000)
  expect(await (await fetch(`${target.http}/v1/redis/3/elsewhere`)).json()).toEqual(['a'])
})

test('an import keeps the expiry of fields, and an export names what it lacks', async () => {
  await source.redis.hset('f:login', 'code', 1, 'name', 2)
  await source.redis.call('HEXPIRE', 'f:login', 500, 'FIELDS', 1, 'code')
  const { stdout } = await importFrom(source.address, '--prefix', 'f:')
  expect(stdout).toBe('imported 1 key, with 1 expiring hash field\n')
  expect(await target.redis.call('HTTL', 'f:login', 'FIELDS', 2, 'code', 'name')).toEqual([
    expect.closeTo(500, -2),
    -1
  ])
  await source.redis.xgroup('CREATE', 'f:events', 'mailer', '$', 'MKSTREAM')
  await source.redis.xadd('f:plain', '*', 'a', '1')
  for (const [name, code, message] of [
    ['login', 1, /left out the expiry times of the fields of .*f:login/],
    ['events', 1, /left out the consumer groups of .*f:events/],
    ['plain', 0, /^(?!.*left out)/s]
  ] as const) {
    const run = await source.keymesh('export', '--prefix', `{redis:0}f:${name}`)
    expect(run).toMatchObject({ code, stderr: expect.stringMatching(message) })
  }
  await source.redis.del('f:login', 'f:events', 'f:plain')
})

test('a key that cannot be stored is reported, and the others are imported', async () => {
  await source.redis.mset('p:a', '1', `p:${'b'.repeat(4000)}`, '2')
  const prefix = 'q'.repeat(200)
  const run = await importFrom(source.address, '--prefix', 'p:', '--to-prefix', prefix)
  expect(run).toMatchObject({ code: 1, stdout: 'imported 1 key; 1 key failed\n' })
  expect(await target.redis.get(`${prefix}a`)).toBe('1')
})

test.each([
  [{ 'select\r\n$2\r\n16': '+OK', dbsize: ':3' }, 'its database 16'],
  [{ info: '+cluster_enabled:1' }, 'the other shards'],
  [{ info: '+number_of_libraries:2' }, 'its function libraries']
])('an import that leaves out a part of its source exits with 1: %#', async (replies, part) => {
  await source.redis.flushall()
  await using proxy = createTcpServer((client) => {
    const upstream = connect(Number(source.address.split(':')[1]), '127.0.0.1')
    upstream.pipe(client).on('data', (chunk) => {
      const found = Object.entries(replies).find(([command]) => chunk.includes(`\n${command}\r`))
      if (found === undefined) upstream.write(chunk)
      else client.write(`${found[1]}\r\n`)
    })
    for (const event of ['error', 'close']) client.on(event, () => upstream.destroy())
  })
  await once(proxy.listen(0, '127.0.0.1'), 'listening')
  expect(await importFrom(`127.0.0.1:${(proxy.address() as AddressInfo).port}`)).toMatchObject({
    code: 1,
    stderr: expect.stringContaining(`leaves out ${part}`)
  })
})

test('a wrong source is refused without showing the password', async () => {
  const [closedPort] = await freePorts(1)
  for (const [address, code, message] of [
    [`:secret@127.0.0.1:${closedPort}`, 3, 'ECONNREFUSED'],
    [`:secret@${new URL(source.http).host}`, 3, 'cannot read from'],
    [`:secret/@${source.address}`, 2, 'percent-encode'],
    [target.address, 2, 'points to the destination cluster']
  ] as const) {
    const run = await importFrom(address)
    expect(run).toMatchObject({ code, stderr: expect.stringContaining(message) })
    expect(run.stderr).not.toContain('secret')
  }
})

test('a source may need certificates, and may refuse INFO', async () => {
  const { cert, key, certFile, keyFile } = createCertificate(sandbox.directory, 'proxy')
  await using proxy = createServer({ cert, key, ca: cert, requestCert: true }, (client) => {
    const upstream = connect(Number(source.address.split(':')[1]), '127.0.0.1')
    upstream.pipe(client).on('data', (chunk) => {
      if (chunk.includes('\ninfo\r')) client.write('-NOPERM no permission\r\n')
      else upstream.write(chunk)
    })
    for (const event of ['error', 'close']) client.on(event, () => upstream.destroy())
  })
  await once(proxy.listen(0, '127.0.0.1'), 'listening')
  await source.redis.set('tls:a', '1')
  const url = `rediss://127.0.0.1:${(proxy.address() as AddressInfo).port}`
  expect((await target.keymesh('import', url)).stderr).toContain('with --ca FILE')
  const files = ['--ca', certFile, '--client-cert', certFile, '--client-key', keyFile]
  expect(await target.keymesh('import', url, ...files, '--prefix', 'tls:')).toMatchObject({
    stdout: 'imported 1 key\n',
    stderr: expect.stringContaining('refuses INFO')
  })
})
