import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import type { Entry } from '../../../src/client/api/key-api.ts'
import type { Snapshot } from '../../../src/client/api/snapshot-api.ts'
import { checkStore } from '../../../src/layers/files/check.ts'
import { openFiles } from '../../../src/layers/files/files.ts'
import { Store, StoreState } from '../../../src/layers/files/store.ts'
import { checkTables } from '../../../src/layers/tables/check/check-tables.ts'
import { rawOf } from '../backup/stores-fixture.ts'
import { toArray } from '../files/workload.ts'
import { balanceAfter, openBank } from '../tables/bank.ts'
import { differences, FoldedFeed, type FoldedMoment, type State, stateOf } from './folded-feed.ts'
import {
  COUNTERS,
  checkCollections,
  checkSequence,
  checkTotal,
  type HistoryLoad,
  LIVE,
  persist,
  REDIS,
  sequenceOf
} from './load.ts'

// This runs both in the simulator and on real processes.

export interface AuditedMoment extends FoldedMoment {
  readonly stores: Awaited<ReturnType<typeof readStores>>
}

const STORES = ['tables/', 'files/']
/** These keys have a TTL. A snapshot hides them at its end, and the feed only at their sweep. */
const FILE_LEASE = /^files\/u\/.*lease$/
const GRACE_MS = 60_000
const COPIES_IN_FLIGHT = 32

/** Checks that a snapshot, the feed and a restore agree on the moments of a HistoryLoad. */
export class HistoryAudit {
  readonly compared = { keys: 0, rows: 0, files: 0, restoredKeys: 0, redisElements: 0 }
  readonly feed: FoldedFeed
  readonly #kv: KeyMesh
  readonly #live: KeyMesh<Uint8Array>
  readonly #load: HistoryLoad
  #copies = 0
  #markers = 0
  /** A restore is no transaction, so the moments within it need not be consistent. */
  #isRestoring = false

  /** `kv` must not be the client of `load`, which would pass its stamps on. */
  constructor(kv: KeyMesh, load: HistoryLoad) {
    this.#kv = kv
    this.#live = rawOf(kv).namespace(LIVE)
    this.#load = load
    this.feed = new FoldedFeed(this.#live, (state) => {
      if (!this.#isRestoring) checkConsistent(state)
    })
  }

  /** A snapshot without `at` must be consistent, and hold all acknowledged writes. */
  async checkPresent(): Promise<void> {
    await persist(this.#kv, async () => {
      const { acknowledged } = this.#load
      const state = await this.#withSnapshot(undefined, (snapshot) =>
        stateOf(snapshot.scan({ prefix: COUNTERS }))
      )
      checkConsistent(state)
      const latest = Math.max(...sequenceOf(state))
      assert(latest >= acknowledged, `a snapshot ends at write ${latest} of ${acknowledged}`)
    })
  }

  /** Compares a snapshot with the feed, and checks its stores in a copy of their raw keys. */
  async checkSnapshot(moment: FoldedMoment): Promise<AuditedMoment> {
    const copy = this.#kv.namespace(`copy${this.#copies++}/`)
    const read = async (snapshot: Snapshot<Uint8Array>): Promise<State> => {
      for (const prefix of STORES)
        await putAll(rawOf(copy), await toArray(snapshot.scan({ prefix })))
      return await stateOf(snapshot.scan())
    }
    const state = await persist(copy, () => this.#withSnapshot(moment.cursor, read))
    const found = differences(state, moment.state, (version, key) =>
      FILE_LEASE.test(key) && !state.has(key) ? undefined : JSON.stringify(version)
    )
    assert.deepEqual(found, [], `the snapshot differs from the feed: ${found.join('\n')}`)
    const stores = await persist(copy, () => readStores(copy))
    this.compared.keys += state.size
    this.compared.rows += stores.accounts.length + stores.transfers.length
    this.compared.files += stores.files.length
    return { ...moment, stores }
  }

  /** `restore` must take LIVE back to the moment, while nobody else writes. */
  async checkRestore(moment: AuditedMoment, restore: () => Promise<unknown>): Promise<void> {
    await this.catchUp()
    this.#isRestoring = true
    await persist(this.#kv, restore)
    const state = await persist(this.#kv, () => stateOf(this.#live.scan()))
    // A store is restored through its own protocol, so only its contents are the same.
    const found = differences(state, moment.state, ({ text }, key) =>
      STORES.some((prefix) => key.startsWith(prefix)) ? undefined : text
    )
    assert.deepEqual(found, [], `the restore differs from the feed: ${found.join('\n')}`)
    const stores = await persist(this.#kv, () => readStores(this.#kv.namespace(LIVE)))
    assert.deepEqual(stores, moment.stores)
    await this.catchUp()
    this.#isRestoring = false
    this.#load.acknowledged = Math.max(...sequenceOf(state))
    this.compared.restoredKeys += state.size
  }

  /** Call after Redis database 0 was restored to the moment. */
  async checkRedis({ cursor }: FoldedMoment): Promise<void> {
    const snapshot = await rawOf(this.#kv).snapshot({ prefix: REDIS, at: cursor })
    const state = await stateOf(snapshot.scan()).finally(() => snapshot.close())
    this.compared.redisElements += await checkCollections(this.#kv, state)
  }

  /** Resolves with a moment of the feed that has all acknowledged writes. */
  async catchUp(): Promise<FoldedMoment> {
    const marker = `marker/${this.#markers++}`
    // The snapshot tells this client the stamps of all logs, so the marker follows their writes.
    await persist(this.#kv, () =>
      this.#withSnapshot(undefined, () => this.#kv.put(LIVE + marker, 0))
    )
    return await this.feed.moment((state) => state.has(marker))
  }

  async #withSnapshot<T>(
    at: string | undefined,
    use: (snapshot: Snapshot<Uint8Array>) => Promise<T>
  ): Promise<T> {
    const snapshot = await this.#live.snapshot(at === undefined ? {} : { at })
    return await use(snapshot).finally(() => snapshot.close())
  }
}

function checkConsistent(state: State): void {
  checkTotal(state)
  checkSequence(state)
}

async function putAll(
  kv: KeyMesh<Uint8Array>,
  entries: readonly Entry<Uint8Array>[]
): Promise<void> {
  const left = entries.values()
  const write = async (): Promise<void> => {
    for (const { keyBytes, value } of left) await kv.put(keyBytes, value)
  }
  await Promise.all(Array.from({ length: COPIES_IN_FLIGHT }, write))
}

/** Runs `table check` and `files check`, balances the bank, and returns the rows and files. */
async function readStores(kv: KeyMesh) {
  const tableProblems = checkTables(kv, { prefix: 'tables/', repairs: false, table: undefined })
  assert.deepEqual(await toArray(tableProblems), [])
  const store = new Store(kv, new StoreState('files/', GRACE_MS))
  assert.deepEqual(await toArray(checkStore(store, { repairs: false })), [])
  const bank = await openBank(kv)
  const { rows: accounts } = await bank.accounts.find()
  const { rows: transfers } = await bank.transfers.find()
  for (const { id, balance } of accounts)
    assert.equal(balance, balanceAfter(transfers, id), `account ${id} differs from its transfers`)
  const opened = await openFiles(kv)
  const files: string[] = []
  for await (const { path } of opened.list())
    files.push(`${path} ${hash('md5', (await (await opened.open(path))?.bytes()) ?? '')}`)
  return { accounts, transfers, files }
}
