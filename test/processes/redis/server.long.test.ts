import { join } from 'node:path'
import { Redis } from 'ioredis'
import { createClient } from 'redis'
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest'
import { seededRandom } from '../../../src/base/platform/random.ts'
import { allCommands } from '../../../src/interfaces/redis/server/redis-server.ts'
import type * as NodeModule from '../../../src/node/index.ts'
import { scaled } from '../../scale.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { createCertificate } from '../../support/transport/certificates.ts'
import { RawClient } from './raw-client.ts'

const { createNode } = (await import(
  new URL('../../../dist/node/index.js', import.meta.url).href
)) as typeof NodeModule

const sandbox = new NodeSandbox()
let node: NodeModule.Node
let redis: Redis

async function start(
  name: string,
  options: Partial<NodeModule.NodeOptions> = {}
): Promise<NodeModule.Node> {
  const data = join(sandbox.directory, name)
  const started = await createNode({
    data,
    listen: '127.0.0.1:0',
    http: 0,
    redis: 0,
    bootstrap: true,
    partitions: 2,
    ...options
  })
  await started.ready
  return started
}

beforeAll(async () => {
  node = await start('shared', { redisScriptMs: 300 })
  redis = new Redis(String(node.redis))
})
afterAll(async () => {
  redis.disconnect()
  await node.stop()
  await sandbox[Symbol.asyncDispose]()
})

test.each<[string, string | RegExp]>([
  ['incr a; ping; select 1; get a; select 0; get a', ':1 +PONG +OK $-1 +OK $1 1'],
  ['zincrby z 1.5 m; hello 3; zscore z m; get none', /^\$3 1.5 %7 .* ,1.5 _$/],
  ['multi; incr b; lpop b; exec; incr b', /^\+OK \+QUEUED \+QUEUED \*2 :1 -WRONGTYPE .* :2$/],
  ['multi; incr c; get; exec; get c', /-ERR wrong number .* -EXECABORT .* \$-1$/],
  ['multi; select 2; incr d; ping; exec; incr d', /\*3 \+OK :1 \+PONG :2$/],
  ['config resetstat; hello 4; info errorstats', /# Errorstats errorstat_NOPROTO:count=1$/],
  ['watch e; incr e; multi; incr e; exec; get e', '+OK :1 +OK +QUEUED *-1 $1 1'],
  ['watch f; incr f; unwatch; multi; incr f; exec', '+OK :1 +OK +OK +QUEUED *1 :2'],
  ['client reply skip; incr g; incr g; client reply off; incr g; client reply on', ':2 +OK'],
  ['subscribe s; get a; ping; reset; ping', /:1 -ERR Can't execute .* pong \$0 {2}\+RESET \+PONG$/],
  ['"a\\r\\nb"', "-ERR unknown command 'a  b': KeyMesh does not support it"],
  [
    'object idletime j; incr j; object idletime j',
    /^\$-1 :1 -ERR OBJECT IDLETIME is not supported/
  ],
  ['config set maxmemory 1; cluster keyslot {123456789}a', /^-ERR .* is always '0' :12739$/],
  [`eval "redis.call('incr', 'h') error('a')" 0; get h`, /^-ERR user_script:1: a .* \$1 1$/],
  [`eval "redis.call('incr', 'i') while true do end" 0; get i`, /^-ERR the script ran for .* \$-1$/]
])('%s', async (commands, replies) => {
  using client = new RawClient(node.redis)
  await client.send(commands).expect(replies)
})

test('a script that publishes too much is told the limit', async () => {
  const script = "for i = 1, ARGV[1] do redis.call('publish', 'large', ARGV[2]) end"
  const publish = (count: number) => redis.eval(script, 0, count, 'x'.repeat(1_000_000))
  expect(await publish(8)).toBeNull()
  for (const count of [9, 9_000])
    await expect(publish(count)).rejects.toThrow('can publish a maximum of 8388608 bytes')
})

test.each([2, 3] as const)('node-redis finds its fields in RESP%i', async (version) => {
  const client = await createClient({ url: String(node.redis), RESP: version }).connect()
  onTestFinished(() => client.destroy())
  await client.watch(['a', 'b'])
  const info = await client.clientInfo()
  expect(info).toMatchObject({ watch: 2, multiMem: 0, rbs: 0, rbp: 0 })
  await client.sendCommand(['multi'])
  await client.sendCommand(['get', 'a'])
  expect(await redis.client('LIST', 'ID', info.id)).toMatch(/ multi=1 watch=2 multi-mem=[1-9]/)
  await client.sendCommand(['discard'])
  const commands = await client.command()
  const first = { beginSearch: { type: 'index', index: 1 } }
  const counted = { beginSearch: { index: 2 }, findKeys: { type: 'keynum', firstKey: 1 } }
  expect(Object.fromEntries(commands.map((command) => [command.name, command]))).toMatchObject({
    dbsize: { isKeyless: true, policies: { request: 'all_shards', response: 'agg_sum' } },
    info: { policies: { request: 'all_shards', response: 'special' } },
    mset: { keySpecs: [{ ...first, findKeys: { type: 'range', lastKey: -1, keyStep: 2 } }] },
    zunionstore: { keySpecs: [{ ...first, findKeys: { lastKey: 0 } }, counted] },
    xread: { keySpecs: [{ beginSearch: { keyword: 'STREAMS' }, findKeys: { limit: 2 } }] },
    zscore: { categories: new Set(['@read', '@sortedset']) }
  })
})

test('INFO has the fields that exporters parse', async () => {
  const client = new Redis(String(node.redis), { db: 9 })
  const read = async (): Promise<Record<string, string>> =>
    Object.fromEntries((await client.info()).split('\r\n').map((line) => line.split(':')))
  const before = await read()
  await client
    .multi()
    .set('a', 1, 'EX', 100)
    .set('b', 1, 'EX', 300)
    .set('c', 1, 'PX', 1)
    .set('{d}', 1)
    .exec()
  await client.mget('a', 'b', 'absent')
  await expect
    .poll(async () => (await read()).expired_keys)
    .toBe(`${Number(before.expired_keys) + 1}`)
  const after = await read()
  client.disconnect()
  const growth = (name: string): number => Number(after[name]) - Number(before[name])
  expect(after.db9).toMatch(/^keys=3,expires=2,avg_ttl=(19\d{4}|200000)$/)
  expect(['keyspace_hits', 'keyspace_misses'].map(growth)).toEqual([2, 1])
  for (const name of ['total_net_input_bytes', 'total_net_output_bytes', 'used_cpu_user'])
    expect(growth(name), name).toBeGreaterThan(0)
  expect(Number(after.used_memory_peak)).toBeGreaterThanOrEqual(Number(after.used_memory_rss))
})

test('SLOWLOG lists slow commands, but neither waits nor passwords', async () => {
  using client = new RawClient(node.redis)
  await client.send('config set slowlog-log-slower-than 0; slowlog reset').expect('+OK +OK')
  await client.send('auth x; blpop none 0.01; get behind').expect(/\*-1 \$-1$/)
  await client.send(`set slow ${'x'.repeat(200)}`).expect('+OK')
  await client.send('config set slowlog-log-slower-than -1; slowlog len').expect('+OK :1')
  const argv = ['set', 'slow', `${'x'.repeat(128)}... (72 more bytes)`]
  const [id, micros] = [expect.any(Number), expect.any(Number)]
  const seconds = expect.closeTo(Date.now() / 1_000, -2)
  const address = `127.0.0.1:${client.socket.localPort}`
  expect(await redis.slowlog('GET')).toEqual([[id, seconds, micros, argv, address, '']])
})

test('a script learns who listens, and may call PUBSUB and INFO', async () => {
  using listener = new RawClient(node.redis)
  await listener.send('subscribe room:1 room:2; psubscribe room:[12]*').expect(/:3$/)
  const run = (body: string) => redis.eval(`local call = redis.call ${body}`, 0)
  expect(
    await run("return {call('publish', 'room:1', 'a'), call('spublish', 'room:1', 'a')}")
  ).toEqual([2, 0])
  await listener.expect('*3 $7 message $6 room:1 $1 a *4 $8 pmessage $10 room:[12]* $6 room:1 $1 a')
  expect(
    await run("local n = 0 for i = 1, 99 do n = n + call('publish', 'room:' .. i, '') end return n")
  ).toBe(24)
  expect(await run("return call('publish', 'room:1' .. call('time')[2], '')")).toBe(1)
  expect(
    await run(
      "return {call('pubsub', 'numsub', 'room:2', 'x'), " +
        "call('pubsub', 'channels', '*m:1'), call('pubsub', 'numpat')}"
    )
  ).toEqual([['room:2', 1, 'x', 0], ['room:1'], 1])
  expect(await run("return call('info', 'server')")).toContain('redis_version:')
})

test('a long pipeline is answered in order, also after the end of the input', async () => {
  using client = new RawClient(node.redis)
  const counts = Array.from({ length: scaled(3_000, 100_000) }, (_, i) => `:${i + 1} +PONG`)
  client.socket.end('incr long\r\nping\r\n'.repeat(counts.length))
  await client.closed
  await client.expect(counts.join(' '))
})

test('a pipeline runs although its client closes without reading', async () => {
  const { socket } = new RawClient(node.redis)
  socket.pause().write('incr unanswered\r\n'.repeat(1_000), () => socket.destroy())
  await expect.poll(() => redis.get('unanswered')).toBe('1000')
})

test('after the end of the input, commands run until one blocks', async () => {
  using client = new RawClient(node.redis)
  client.send('rpush ended a; ping; blpop ended 0; blpop ended 0; rpush ended b').socket.end()
  await client.closed
  await client.expect(':1 +PONG *2 $5 ended $1 a')
  using reader = new RawClient(node.redis)
  await redis.xadd('ended', '1-1', 'a', 'b')
  reader.send('xread streams ended 0').socket.end()
  await reader.expect(/ 1-1 /)
})

test('a client may send a whole pipeline before it reads', async () => {
  using client = new RawClient(node.redis)
  const pipeline = `${`echo ${'a'.repeat(50_000)}\r\n`.repeat(1_000)}incr unread\r\nquit\r\n`
  await new Promise((resolve) => client.socket.pause().write(pipeline, resolve))
  expect(await redis.get('unread')).toBeNull()
  client.socket.resume()
  await client.closed
  await client.expect(/ :1 \+OK$/)
})

test('a subscriber that does not read is disconnected', async () => {
  using client = new RawClient(node.redis)
  await client.send('subscribe flood').expect(/:1$/)
  client.socket.pause()
  await expect.poll(() => redis.publish('flood', 'a'.repeat(900_000)), { interval: 0 }).toBe(0)
})

test.each(['POST / HTTP/1.1', 'PUT / HTTP/1.1; Host: localhost', '*x'])(
  'nothing runs after %s',
  async (start) => {
    using client = new RawClient(node.redis)
    await client.send(`${start}; set body 1`).closed
    expect(await redis.get('body')).toBeNull()
  }
)

test('a blocked client is served, and can be unblocked and killed', async () => {
  using client = new RawClient(node.redis)
  client.send('client setname worker; blpop jobs 0; blpop jobs 0')
  await redis.rpush('jobs', 'a')
  await client.expect('+OK *2 $4 jobs $1 a')
  const id = /id=(\d+) .*name=worker/.exec((await redis.client('LIST')) as string)?.[1] ?? ''
  await expect.poll(() => redis.client('UNBLOCK', id)).toBe(1)
  await client.expect('*-1')
  expect(await redis.client('KILL', 'ID', id)).toBe(1)
  await client.closed
})

test('CLIENT UNBLOCK returns 1 only if the command gets no element', async () => {
  const worker = redis.duplicate()
  onTestFinished(() => worker.disconnect())
  const id = await worker.client('ID')
  await redis.rpush('ready', ...Array(20).fill('job'))
  for (let round = 0; round < 20; round++) {
    const replies = await Promise.all([worker.blpop('ready', 0), redis.client('UNBLOCK', id)])
    expect(replies).toEqual([['ready', 'job'], 0])
  }
})

test('subscribers receive messages and keyspace notifications', async () => {
  using client = new RawClient(node.redis)
  await client.send('psubscribe n*; subscribe __keyspace@0__:k').expect(/:2$/)
  expect(await redis.publish('news', 'a')).toBe(1)
  await client.expect('*4 $8 pmessage $2 n* $4 news $1 a')
  await redis.config('SET', 'notify-keyspace-events', 'KA')
  await redis.set('k', 'v', 'PX', 20)
  await client.expect(/ set .* expire .* expired$/)
})

test('scripts are stored until they are flushed', async () => {
  const sha = (await redis.script('LOAD', 'return ARGV')) as string
  expect(await redis.evalsha(sha, 0, 'a')).toEqual(['a'])
  await redis.script('FLUSH')
  await expect(redis.evalsha(sha, 0)).rejects.toThrow('NOSCRIPT')
})

test('commands are counted in the metrics', async () => {
  await redis.strlen('a')
  const metrics = await (await fetch(new URL('/metrics', node.http))).text()
  expect(metrics).toContain('keymesh_redis_commands_total{command="strlen",outcome="ok"} 1\n')
})

test('a stopping node answers a blocked client before it closes the connection', async () => {
  await using stopping = await start('stopping')
  using client = new RawClient(stopping.redis).send('blpop jobs 0')
  const observer = new Redis(String(stopping.redis))
  await expect.poll(() => observer.info('clients')).toContain('blocked_clients:1')
  await observer.quit()
  await stopping.stop()
  await client.expect('*-1')
})

test('every connection and server command answers arbitrary arguments', async () => {
  await using target = await start('arguments')
  const client = new Redis(String(target.redis))
  const random = seededRandom('arguments')
  const words = [
    '',
    '0',
    '-1',
    '9'.repeat(30),
    '*',
    '[',
    'id',
    'type',
    'get',
    'constructor',
    '\xff'
  ]
  const commands = [...allCommands([]).keys(), 'script', 'function']
  const reply = (name: string, args: readonly string[]) =>
    client.call(name, ...args).catch(({ name }: Error) => expect(name).toBe('ReplyError'))
  // These commands would change the mode of the connection.
  for (const name of commands.filter((each) => !/subscribe|multi|quit|reset/.test(each))) {
    const help = await reply(name, ['help'])
    for (const subcommand of Array.isArray(help) ? help : words) {
      for (let count = 0; count < 12; count++) {
        const args = Array.from(
          { length: count % 4 },
          () => words[random.below(words.length)] ?? ''
        )
        await reply(name, [subcommand, ...args])
      }
    }
  }
  expect(await client.quit()).toBe('OK')
})

test('a node with a token requires it', async () => {
  await using guarded = await start('token', { httpToken: 'secret' })
  using client = new RawClient(guarded.redis)
  await client
    .send('incr a; hello 3; auth wrong; subscribe a')
    .expect(/^-NOAUTH .* -NOAUTH .* -WRONGPASS .* -NOAUTH /)
  await client.send('auth secret; incr a; reset; incr a').expect(/^\+OK :1 \+RESET -NOAUTH /)
  await client.send('hello 3 auth default secret; incr a').expect(/^%7 .* :2$/)
})

test('a node with a certificate requires TLS', async () => {
  const { certFile, keyFile, cert } = createCertificate(sandbox.directory, 'node')
  await using encrypted = await start('tls', { tlsCert: certFile, tlsKey: keyFile })
  const client = new Redis(String(encrypted.redis), { tls: { ca: cert } })
  expect(await client.incr('a')).toBe(1)
  await client.quit()
  using plain = new RawClient(encrypted.redis)
  await plain.send('ping').expect('-ERR this address requires TLS; use rediss://')
})

test('a long script runs in a thread, beside other commands, until its limit', async () => {
  const limited = await start('long scripts', { redisScriptMs: 600 })
  const [slow, other] = [new Redis(String(limited.redis)), new Redis(String(limited.redis))]
  try {
    const spin = (ms: number): string =>
      `redis.call('incr', 'n') while os.clock() < ${ms / 1_000} do end return 1`
    expect(await slow.eval(spin(400), 0)).toBe(1)
    let isRunning = true
    const endless = slow.eval(spin(1e9), 0).finally(() => {
      isRunning = false
    })
    const refused = expect(endless).rejects.toThrow('ran for more than 600 ms')
    let answered = 0
    for (; isRunning; answered++) expect(await other.get('n')).toBe('1')
    await refused
    expect(answered).toBeGreaterThan(5)
  } finally {
    for (const client of [slow, other]) client.disconnect()
    await limited.stop()
  }
})

const inScript = (command: string): Promise<unknown> =>
  redis.eval(
    "local r = redis.pcall(unpack(ARGV)) return type(r) == 'table' and r.err or r",
    0,
    ...command.split(' ')
  )

test.each([
  'command count',
  'command info get none',
  'command getkeys get',
  'slowlog get 0',
  'slowlog none',
  'cluster keyslot a',
  'cluster keyslot',
  'cluster slots'
])('in a script, %s gets the usual reply', async (command) => {
  const [name = '', ...args] = command.split(' ')
  const usual = await redis.call(name, ...args).catch(({ message }: Error) => message)
  expect(await inScript(command)).toEqual(usual)
})

test('in a script, each command is known, and a refusal names its cause', async () => {
  expect(await inScript('lastsave')).toBeCloseTo(await redis.lastsave(), -2)
  expect(await inScript('slowlog RESET')).toContain('cannot be undone')
  expect(await inScript('config get x')).toContain('not allowed from script: CONFIG')
  expect(await inScript('none')).toContain("KeyMesh does not support 'none'")
  for (const name of allCommands([]).keys())
    expect(String(await inScript(name)), name).not.toContain('Unknown Redis command')
})

test('in a script, questions to the node are distinguished and limited', async () => {
  const keys = "redis.call('command', 'getkeys', 'del', "
  const both = `return {${keys}'a b'), ${keys}'a', 'b')}`
  expect(await redis.eval(both, 0)).toEqual([['a b'], ['a', 'b']])
  expect(await redis.eval("for i = 1, 99 do redis.call('cluster', 'keyslot', i) end", 0)).toBeNull()
  await expect(redis.eval(`for i = 1, 99 do ${keys}i) end`, 0)).rejects.toThrow('maximum of 32')
})
