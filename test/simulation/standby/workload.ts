import type { Random } from '../../../src/base/platform/random.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { hasCode, isTemporary } from '../../../src/client/calls/promises.ts'
import type { Argv } from '../../../src/client/redis/reply.ts'
import { call, sleep } from '../../../src/layers/moments/cluster.ts'
import { pick } from '../../../src/testing/simulation/draws.ts'
import { numbered } from '../redis/connection.ts'
import { ORDERED } from './moments.ts'
import type { Site, World } from './sites.ts'

const PAUSE_MS_MAX = 120
/** A few such elements fill a page. */
const ELEMENT_BYTES = 1_500

/** Writes every kind of data to a site. Returns the function that stops it. */
export function startMixedWrites(world: World, site: Site): () => void {
  const link = site.connect()
  const random = link.context.random.fork('writes')
  let isStopped = false
  let serial = 0
  const run = async (): Promise<void> => {
    while (!isStopped) {
      const write = writeKeys(link, random, `${++serial}`).catch((error: unknown) => {
        if (!isTemporary(error) && !hasCode(error, 'contention', 'locked', 'fenced', 'lock_lost'))
          throw error
      })
      world.spawn(write)
      sendRedis(site, random, `${serial}`)
      await sleep(link, random.below(PAUSE_MS_MAX))
    }
  }
  world.spawn(run())
  return () => {
    isStopped = true
  }
}

function writeKeys(
  link: ReturnType<Site['connect']>,
  random: Random,
  value: string
): Promise<unknown> {
  const { kv } = link
  const key = (prefix = 'key'): string => `${prefix}${random.below(8)}`
  const puts = (keys: readonly string[]) =>
    kv.batch([...new Set(keys)].map((put) => ({ put, value })))
  const encoded = {
    type: 'put',
    key: utf8(key()),
    value: utf8(value),
    contentEncoding: 'gzip'
  } as const
  const lease = async (name: string): Promise<void> => {
    const lock = await kv.lock(name, { wait: 0 })
    await kv.put(name, value, { lease: lock })
    await sleep(link, 300)
    await lock.release()
  }
  return pick<() => Promise<unknown>>(random, [
    () => puts([key(), key(), key()]),
    () => puts(numbered('wide', 1 + random.below(16))),
    () => Promise.all([puts([key(ORDERED), key(ORDERED)]), kv.put(key(ORDERED), `${value}.`)]),
    () => kv.put(key(), value, { ttl: 50 + random.below(1_000) }),
    () => kv.delete(key()),
    () => kv.increment(key('counter')),
    () => call<'mutate'>(link, { kind: 'mutate', operation: encoded }),
    () => lease(key())
  ])()
}

/** The replies do not matter, because the simulator records what was committed. */
function sendRedis({ cluster }: Site, random: Random, serial: string): void {
  const key = (type: string): string => `{${random.below(5)}}${type}${random.below(2)}`
  const elements = numbered(serial.padEnd(ELEMENT_BYTES, '.'), 1 + random.below(6))
  const [list, hash, ttl] = [key('list'), key('hash'), `${50 + random.below(800)}`]
  const commands = pick<readonly Argv[]>(random, [
    [['rpush', list, ...elements]],
    [
      ['rpush', list, ...elements],
      ['rename', list, key('list')],
      ['lpush', list, serial]
    ],
    [
      ['lpop', list, '2'],
      ['lset', list, '1', serial]
    ],
    [['rename', list, key('list')]],
    [
      ['pexpire', list, ttl],
      ['persist', key('list')]
    ],
    [['hset', hash, ...elements.flatMap((element, i) => [`${i}`, element])]],
    [['hpexpire', hash, ttl, 'fields', '1', '0']],
    [['mset', key('string'), serial, key('string'), serial]],
    [random.below(4) === 0 ? ['flushdb'] : ['del', list]]
  ])
  pick(random, cluster.nodes).features?.redis.use((service) => {
    const session = service.openSession()
    for (const argv of commands) session.run(0, argv, () => {})
  })
}
