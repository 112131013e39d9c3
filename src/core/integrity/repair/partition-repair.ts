import { probe } from '../../../base/platform/code-probe.ts'
import type { Coroutine } from '../../../base/platform/coroutine.ts'
import type { StateWrite } from '../../../base/platform/state-store.ts'
import { isSavedRow } from '../../state/backup/rows.ts'
import { isSealedRow } from '../../state/keys/keys.ts'
import { isPageRow } from '../../state/redis/pages.ts'
import type { Losses } from '../../state/rows/quarantine.ts'
import {
  DATA_PREFIX,
  isBlockKey,
  keyText,
  META_KEY,
  numberInKey
} from '../../state/rows/row-keys.ts'
import { encodeMeta, type Meta } from '../../state/saved-state/meta.ts'
import type { FlushedRows } from '../../storage/cache/flushed-rows.ts'
import { chooseCorrections, type Difference } from './corrections.ts'
import { lostValueAt } from './lost-values.ts'
import { flushedMeta, type MetaRule, readableMeta } from './meta-rules.ts'
import { localPeer, type Peer } from './peer.ts'
import { compareRows, type Survey, surveyRows } from './row-comparison.ts'
import { hashOfPartition, hashOfRow, isVersion, type RowVersion } from './row-hashes.ts'

/** With losses, all other rows are intact. */
type RepairResult = 'intact' | 'damaged' | RepairLosses

interface RepairLosses extends Losses {
  /** Of Redis values, and the rows that backups have saved. */
  readonly pages: readonly RowVersion[]
  readonly hasOnlyBlocks: boolean
}

const KEYS_PER_QUERY = 256

/**
 * Restores the flushed rows of one partition in place. Its meta row has the sum of their hashes,
 * which decides what is right. So a peer may be at any index, or damaged itself, and a repair that
 * a crash interrupts is simply repeated.
 */
export class PartitionRepair {
  readonly #rows: FlushedRows
  readonly #peers: readonly Peer[]
  readonly #onWritten: (rows: number) => void

  constructor(rows: FlushedRows, peers: readonly Peer[], onWritten: (rows: number) => void) {
    this.#rows = rows
    this.#peers = peers
    this.#onWritten = onWritten
  }

  /** Replaces one row if it does not match the hash that it claims. */
  *repairRow(key: Uint8Array): Coroutine {
    const row = this.#rows.get(key)
    if (row === undefined) return
    const version = { key, hash: hashOfRow(key, row.value) }
    if (!isVersion(version, row.value)) yield* this.#fetch([version])
  }

  /** The result is `damaged` unless `rule` accepts the meta row. */
  *run(rule: MetaRule): Coroutine<RepairResult> {
    const rows = this.#rows
    const metaRow = rows.get(META_KEY)
    if (metaRow?.condition === 'unlisted') yield* this.#write([metaRow])
    let survey = yield* surveyRows(rows)
    // The hash of any other row was computed from its damaged bytes.
    const known = survey.invalid.filter(
      ({ key }) => isSealedRow(key) || rows.get(key)?.condition === 'unlisted'
    )
    if ((yield* this.#fetch(known)) < known.length) survey = yield* surveyRows(rows)
    const isDone = survey.isIntact && this.#ownMeta(rule) !== undefined
    if (!isDone && (yield* this.#correct(survey, rule))) survey = yield* surveyRows(rows)
    if (!survey.isAccountedFor || this.#ownMeta(rule) === undefined) return 'damaged'
    return survey.isIntact ? 'intact' : this.#lossesOf(survey)
  }

  #lossesOf({ invalid }: Survey): RepairResult {
    const keys = invalid.map(({ key }) => key)
    return {
      hasOnlyBlocks: keys.every((key) => isBlockKey(key)),
      pages: invalid.filter(({ key }) => isPageRow(key) || isSavedRow(key)),
      values: keys
        .filter((key) => key[0] === DATA_PREFIX[0])
        .map((key) => lostValueAt(this.#rows, key)),
      blocks: keys.filter((key) => isBlockKey(key)).map(numberInKey)
    }
  }

  #ownMeta(rule: MetaRule): Meta | undefined {
    const meta = flushedMeta(this.#rows)
    return meta && rule.accepts(meta) ? meta : undefined
  }

  /** Finds the rows that are missing or outdated by a comparison. Returns whether it found any. */
  *#correct(survey: Survey, rule: MetaRule): Coroutine<boolean> {
    const own = this.#ownMeta(rule)
    const storedIndex = flushedMeta(this.#rows)?.index ?? 0
    const choose = (differences: readonly Difference[], meta: Meta | undefined) =>
      meta &&
      chooseCorrections(differences, survey.invalid, hashOfPartition(meta).minus(survey.hash))
    // The references name these rows and their hashes, and no peer has had those versions.
    const hasOnlyKnownLosses =
      own !== undefined &&
      survey.isAccountedFor &&
      survey.invalid.every(({ key }) => this.#rows.head(key) !== undefined)
    let pooled: readonly Difference[] = []
    for (const peer of this.#peers) {
      const other = readableMeta((yield* peer('values', [META_KEY]))?.[0]?.[1])
      const isLater = other !== undefined && other.index > storedIndex
      if (hasOnlyKnownLosses && !(isLater && rule.adopt(other))) continue
      const all = yield* compareRows(this.#rows, survey, peer)
      if (all === undefined) continue
      // The peer has yet to flush the keys with a later revision.
      const older = all.filter(({ ownRevision }) => ownRevision <= (other?.counter ?? Infinity))
      pooled = pooled.concat(older)
      const restoring = choose(older, own) ?? choose(pooled, own)
      const adopted = !restoring && isLater ? rule.adopt(other) : undefined
      const corrections = restoring ?? choose(all, adopted)
      if (corrections === undefined) continue
      probe('integrity: finds damaged rows by a comparison')
      yield* this.#store(corrections, adopted)
      return true
    }
    return false
  }

  /** Deletes nothing unless all other corrections succeed. */
  *#store(corrections: readonly RowVersion[], meta: Meta | undefined): Coroutine {
    if ((yield* this.#fetch(corrections.filter(({ hash }) => hash))) > 0) return
    const deletes = corrections.flatMap(({ key, hash }) => (hash ? [] : { key, value: undefined }))
    yield* this.#write([...deletes, ...(meta ? [{ key: META_KEY, value: encodeMeta(meta) }] : [])])
  }

  /** Stores `versions`, each from any replica that has it. Returns how many none has. */
  *#fetch(versions: readonly RowVersion[]): Coroutine<number> {
    const wanted = new Map(versions.map((one) => [keyText(one.key), one]))
    // This replica comes first, for values that only the index of their file has lost.
    for (const peer of [localPeer(this.#rows), ...this.#peers]) yield* this.#fetchFrom(peer, wanted)
    return wanted.size
  }

  /** Deletes from `wanted` what it has stored. */
  *#fetchFrom(peer: Peer, wanted: Map<string, RowVersion>): Coroutine {
    const all = Array.from(wanted.values(), ({ key }) => key)
    for (let at = 0; at < all.length;) {
      const keys = all.slice(at, at + KEYS_PER_QUERY)
      const reply = yield* peer('values', keys)
      if (reply === undefined) return
      const found = reply.filter(([key, value]) => {
        const version = wanted.get(keyText(key))
        return version !== undefined && isVersion(version, value)
      })
      yield* this.#write(found.map(([key, value]) => ({ key, value })))
      for (const [key] of found) wanted.delete(keyText(key))
      const [last] = reply.at(-1) ?? []
      const answered = last ? keys.map(keyText).indexOf(keyText(last)) + 1 : 0
      at += answered || keys.length
    }
  }

  *#write(writes: readonly StateWrite[]): Coroutine {
    yield* this.#rows.write(writes)
    this.#onWritten(writes.length)
  }
}
