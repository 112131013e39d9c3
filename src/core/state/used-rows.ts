import type { Command } from '../../base/protocol/commands/command.ts'
import { partsOf } from '../../base/protocol/commands/operations.ts'
import type { Work } from '../../base/protocol/commit/transaction.ts'
import type { GroupId } from '../../base/protocol/ids.ts'
import type { DataOperation } from '../../base/protocol/keys/operation.ts'
import { partNeededBy } from './keys/keys.ts'
import { CHUNK } from './redis/chunks.ts'
import { ownerRowOf, pageKey } from './redis/pages.ts'
import { dataLookup, idempotencyRowKey } from './rows/row-keys.ts'
import type { RecordPart, UsedRow } from './rows/rows.ts'
import type { StateMachine } from './state-machine.ts'

const NONE = [] as const
/** With this many pages, it pays to look up first whether their page set is new. */
const MANY_PAGES = 16

/**
 * The rows that applying `command` will probably read, so that they can be fetched ahead. A row
 * that is missing here is read while the main thread waits, with the same result.
 */
export function rowsUsedBy(command: Command, state: StateMachine): UsedRow[] {
  const rows = new RowList(state)
  const { operation } = command
  for (const work of partsOf(operation)) rows.addWork(work)
  switch (operation.type) {
    case 'once':
    case 'claim':
      rows.add(idempotencyRowKey(operation.idempotency.key))
      break
    case 'transact':
      if (operation.idempotent) rows.add(idempotencyRowKey(operation.idempotent.idempotency.key))
      break
    case 'decide-round':
      for (const { idempotent, anchor } of operation.chains.flatMap(({ members }) => members))
        if (idempotent) rows.add(idempotencyRowKey(idempotent.idempotency.key), anchor)
      break
    case 'resolve':
      for (const { type, key } of state.transactions.part(command)?.holds ?? NONE)
        if (type === 'write') rows.addKey(key, 'head')
      break
    case 'sweep':
    case 'sweep-sections':
      for (const key of operation.keys) rows.addKey(key, 'head')
      break
    case 'restore':
      for (const { key } of operation.records) rows.addKey(key, 'head')
      break
    case 'store-batch':
      for (const { key } of operation.reads) rows.addKey(key, 'head')
      rows.addWork({ checks: NONE, writes: operation.writes })
      break
    case 'store-chunks':
      for (const chunk of operation.chunks)
        rows.addWork({ checks: NONE, writes: CHUNK.decode(chunk).writes })
      break
    default:
  }
  return rows.all
}

class RowList {
  readonly all: UsedRow[] = []
  readonly #state: StateMachine

  constructor(state: StateMachine) {
    this.#state = state
  }

  add(key: Uint8Array, group = this.#state.group): void {
    this.all.push({ group, key, part: 'whole' })
  }

  addKey(key: Uint8Array, needed: RecordPart, group = this.#state.group): void {
    // The history and the open backups copy the old value.
    const { history, backups } = this.#state
    const part = history.isRecording || backups.savesRows ? 'whole' : needed
    this.all.push({ group, key: dataLookup(key), part })
  }

  addWork({ checks, writes, group }: Work & { readonly group?: GroupId }): void {
    for (const check of checks) {
      if (check.type !== 'range' && check.type !== 'lock')
        this.addKey(check.key, partNeededBy(check), group)
    }
    for (const write of writes) {
      this.addKey(write.key, partNeededBy(write), group)
      this.#addPages(write)
    }
  }

  #addPages(write: DataOperation): void {
    const { pageSet, pages = NONE } = (write.type === 'put' && write.paged) || {}
    if (pageSet === undefined) return
    const { group } = this.#state
    const owner = pages.length >= MANY_PAGES ? ownerRowOf(pageKey(pageSet, 0)) : undefined
    for (const { page } of pages)
      this.all.push({ group, key: pageKey(pageSet, page), part: 'whole', owner })
  }
}
