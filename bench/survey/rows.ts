import { existsSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { clientModule } from '../rig/keymesh.ts'
import { orderOf, REGIONS, TTL_MS } from './records.ts'
import { SHOP, type Store } from './store.ts'

type Run = (store: Store, i: number) => Promise<unknown>

export interface Row {
  /** Begins with the interface: `client`, `http` or `keymesh`. */
  readonly name: string
  /** A `call` is repeated. A `command` runs once, and so does a bulk call, which counts by `key`. */
  readonly per: 'call' | 'command' | 'key'
  readonly run: Run
  /** The part of the shop's keys that a bulk call handles. Default: all. */
  readonly share?: number
  /** Runs first, and is not measured. */
  readonly prepare?: (store: Store) => Promise<unknown>
}

type Runs = Readonly<Record<string, Run>>

const rows = (per: Row['per'], runs: Runs, other?: Pick<Row, 'share' | 'prepare'>): Row[] =>
  Object.entries(runs).map(([name, run]) => ({ name, per, run, ...other }))

const prefix = SHOP
const escaped = encodeURIComponent
const region = (i: number): string => `${SHOP}${REGIONS[i]}/`
const puts = (keys: readonly string[]) => keys.map((put, i) => ({ put, value: orderOf(i) }))

async function readAll(items: AsyncIterable<unknown>): Promise<void> {
  for await (const _ of items);
}

async function readUntil(type: string, events: AsyncIterable<{ readonly type: string }>) {
  for await (const event of events) if (event.type === type) return
}

async function readPages(store: Store, path: string): Promise<void> {
  for (let query = ''; ;) {
    const { cursor } = JSON.parse(await store.http('GET', path + query))
    if (!cursor) return
    query = `&cursor=${escaped(cursor)}`
  }
}

async function readEventsUntil(type: string, store: Store, path: string): Promise<void> {
  const marker = `event: ${type}\n`
  let text = ''
  for await (const chunk of (await store.request('GET', path)).body ?? []) {
    text = text.slice(-marker.length) + Buffer.from(chunk).toString('latin1')
    if (text.includes(marker)) return
  }
  throw new Error(`${path} ended without the event ${type}`)
}

const CLIENT_CALLS: Runs = {
  'client get': (store) => store.kv.get(store.key()),
  'client getEntry, eventual': (store) =>
    store.kv.getEntry(store.key(), { consistency: 'eventual' }),
  'client has, missing': (store) => store.kv.has(`${store.key()}/missing`),
  'client getMany of 10': (store) => store.kv.getMany(store.keys(10)),
  'client scan of 10': (store) => readAll(store.kv.scan({ start: store.key(), limit: 10 })),
  'client scan of 10, reverse': (store) =>
    readAll(store.kv.scan({ end: store.key(), limit: 10, reverse: true })),
  'client count of 1': (store) => store.kv.count({ prefix: store.key() }),
  'client put': (store, i) => store.kv.put(store.key(), orderOf(i)),
  'client put with a TTL': (store, i) => store.kv.put(store.key(), orderOf(i), { ttl: TTL_MS }),
  'client touch': (store) => store.kv.touch(store.key(), TTL_MS),
  'client increment': (store) => store.kv.increment(`visits/${store.key()}`),
  'client delete, missing': (store) => store.kv.delete(`${store.key()}/missing`),
  'client clear of 0': (store) => store.kv.clear({ prefix: `${store.key()}/missing` }),
  'client batch of 10': (store) => store.kv.batch(puts(store.keys(10))),
  'client txn of 2': (store) =>
    store.kv.txn({ if: [{ key: store.key(), exists: true }], ops: puts(store.keys(1)) }),
  'client transaction of 2': (store) => {
    const [from, to] = [store.key(), store.key()]
    return store.kv.transaction(async (tx) => tx.put(to, await tx.get(from)))
  },
  'client transaction with a scan of 10': (store) => {
    const start = store.key()
    return store.kv.transaction(async (tx) => {
      await readAll(tx.scan({ start, limit: 10 }))
      tx.put(start, orderOf(0))
    })
  },
  'client lock and release': async (store) => (await store.kv.lock(store.key())).release(),
  'client lockStatus': (store) => store.kv.lockStatus(store.key()),
  'client watch of a key': (store) =>
    readUntil('synced', store.kv.watch({ key: store.key(), initial: true })),
  'client watch of a prefix of 1': (store) =>
    readUntil('synced', store.kv.watch({ prefix: store.key(), initial: true })),
  'client snapshot and get': async (store) => {
    await using snapshot = await store.kv.snapshot({ prefix })
    await snapshot.get(store.key())
  }
}

const HTTP_CALLS: Runs = {
  'http get': (store) => store.http('GET', `/v1/kv/${escaped(store.key())}`),
  'http put': (store, i) => store.http('PUT', `/v1/kv/${escaped(store.key())}`, orderOf(i)),
  'http touch': (store) =>
    store.http('POST', `/v1/kv/${escaped(store.key())}/touch`, { ttl: TTL_MS }),
  'http increment': (store) =>
    store.http('POST', `/v1/kv/${escaped(`visits/${store.key()}`)}/increment`, {}),
  'http delete, missing': (store) => store.http('DELETE', `/v1/kv/${escaped(`${store.key()}/x`)}`),
  'http scan of 10': (store) => store.http('GET', `/v1/kv?limit=10&start=${escaped(store.key())}`),
  'http folders': (store) => store.http('GET', `/v1/kv?delimiter=/&prefix=${prefix}`),
  'http txn of 10': (store) => {
    const ops = puts(store.keys(10)).map((op) => ({ ...op, value: JSON.stringify(op.value) }))
    return store.http('POST', '/v1/txn', { ops })
  },
  'http lock and release': async (store) => {
    const path = `/v1/locks/${escaped(store.key())}`
    const { token } = JSON.parse(await store.http('POST', path, {}))
    await store.http('DELETE', `${path}?token=${token}`)
  },
  'http watch of a key': (store) =>
    readEventsUntil('synced', store, `/v1/watch?initial=true&key=${escaped(store.key())}`),
  'http add a job': (store, i) => store.http('POST', '/v1/queues/mail/jobs', orderOf(i)),
  'http put a file': (store, i) =>
    store.http('PUT', `/v1/files/${escaped(store.key())}`, orderOf(i)),
  'http layer': (store) => store.http('GET', `/v1/layer?key=${escaped(store.key())}`),
  ...Object.fromEntries(
    ['/v1/redis', '/v1/locks', '/v1/cluster', '/v1/cluster/load', '/metrics'].map((path) => [
      `http ${path}`,
      (store: Store) => store.http('GET', path)
    ])
  )
}

const COMMANDS: Runs = {
  'keymesh get': (store) => store.command('get', store.key()),
  'keymesh put': (store, i) => store.command('put', store.key(), JSON.stringify(orderOf(i))),
  'keymesh txn': async (store) => {
    await writeFile(store.file('txn'), `get ${JSON.stringify(store.key())}\nincrement visits\n`)
    await store.command('txn', store.file('txn'))
  },
  'keymesh lock': (store) => store.command('lock', store.key(), '--', 'true'),
  'keymesh status': (store) => store.command('status')
}

const backUp = (store: Store) => store.command('backup', '--prefix', prefix, store.file('backup'))
const exportCsv = (store: Store) => store.command('export', '--prefix', prefix, store.file('a.csv'))

const BULK_CALLS: Runs = {
  'client scan': ({ kv }) => readAll(kv.scan({ prefix })),
  'client scan, keys only': ({ kv }) => readAll(kv.scan({ prefix, keysOnly: true })),
  'client count': ({ kv }) => kv.count({ prefix }),
  'client snapshot and scan': async ({ kv }) => {
    await using snapshot = await kv.snapshot({ prefix })
    await readAll(snapshot.scan())
  },
  'client watch, first load': ({ kv }) => readUntil('synced', kv.watch({ prefix, initial: true })),
  'client mirror': async ({ kv }) => {
    const { mirror } = await clientModule()
    await using _ = await mirror(kv, { prefix, maxBytes: 2 ** 32, timeout: 600_000 })
  },
  'http scan': (store) => readPages(store, `/v1/kv?limit=1000&prefix=${prefix}`),
  'http watch, first load': (store) =>
    readEventsUntil('synced', store, `/v1/watch?initial=true&prefix=${prefix}`),
  'keymesh scan': (store) => store.command('scan', '--prefix', prefix),
  'keymesh scan --json': (store) => store.command('scan', '--prefix', prefix, '--json'),
  'keymesh export': (store) => store.command('export', '--prefix', prefix, store.file('out')),
  'keymesh export, CSV': exportCsv,
  'keymesh backup': backUp,
  'keymesh import': (store) => store.command('import', '--to-prefix', 'new/', store.file('input'))
}

const FROM_CSV: Runs = {
  'keymesh import, CSV': (store) =>
    store.command('import', '--to-prefix', 'csv/', store.file('a.csv'))
}

const FROM_BACKUP: Runs = {
  'keymesh backup --since': (store) =>
    store.command('backup', '--since', store.file('backup'), store.file('changes')),
  'keymesh backup verify': (store) => store.command('backup', 'verify', store.file('backup')),
  'keymesh restore': (store) =>
    store.command('restore', store.file('backup'), '--seed', store.target),
  'keymesh restore --delete-others': (store) =>
    store.command('restore', store.file('backup'), '--delete-others')
}

/** Each deletes one region. */
const CLEARS: Runs = {
  'client clear': ({ kv }) => kv.clear({ prefix: region(1) }),
  'http clear': (store) => store.http('DELETE', `/v1/kv?prefix=${escaped(region(2))}`),
  'keymesh delete --prefix': (store) => store.command('delete', '--prefix', region(3))
}

const FIRST_REGION = ['--prefix', region(0)]

const COPY: Runs = {
  'keymesh copy': (store) =>
    store.command('copy', '--once', ...FIRST_REGION, '--to', store.target, '--to-prefix', 'copy/')
}

/** The first region has been deleted since `store.moment`. */
const HISTORY: Runs = {
  'client changes': ({ kv, moment }) =>
    readAll(kv.changes({ prefix: region(0), from: moment, until: new Date() })),
  'keymesh changes': (store) =>
    store.command('changes', ...FIRST_REGION, '--from', store.moment, '--until', 'now'),
  'keymesh scan --at': (store) => store.command('scan', ...FIRST_REGION, '--at', store.moment),
  'keymesh restore --at': (store) =>
    store.command('restore', ...FIRST_REGION, '--at', store.moment),
  'keymesh undo': (store) => store.command('undo', ...FIRST_REGION, '--since', store.moment)
}

async function prepareCsv(store: Store): Promise<void> {
  if (!existsSync(store.file('a.csv'))) await exportCsv(store)
}

async function prepareBackup(store: Store): Promise<void> {
  if (!existsSync(store.file('backup'))) await backUp(store)
  await store.startTarget()
}

async function prepareCopy(store: Store): Promise<void> {
  await store.command('cluster', 'set', 'history', '1h')
  await store.startTarget()
}

async function prepareHistory(store: Store): Promise<void> {
  if ((await store.kv.count({ prefix: region(0) })) === 0) return
  await store.command('cluster', 'set', 'history', '1h')
  const snapshot = await store.kv.snapshot({ prefix })
  store.moment = snapshot.cursor ?? ''
  await snapshot.close()
  await store.kv.clear({ prefix: region(0) })
}

/** Fills the shop, so it runs first and in every survey. */
export const LOAD: Row = { name: 'client loader', per: 'key', run: (store) => store.load() }

const share = 1 / REGIONS.length

/** Any of them can be left out. Those that need history come last, because it slows writes. */
export const ROWS: readonly Row[] = [
  ...rows('call', { ...CLIENT_CALLS, ...HTTP_CALLS }),
  ...rows('command', COMMANDS),
  ...rows('key', BULK_CALLS),
  ...rows('key', FROM_CSV, { prepare: prepareCsv }),
  ...rows('key', FROM_BACKUP, { prepare: prepareBackup }),
  ...rows('key', CLEARS, { share }),
  ...rows('key', COPY, { share, prepare: prepareCopy }),
  ...rows('key', HISTORY, { share, prepare: prepareHistory })
]
