import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { ClusterMap } from '../../../src/base/protocol/cluster/map.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import { runOperation } from '../../../src/client/calls/promises.ts'
import { findMoment } from '../../../src/client/operations/moments/history-range.ts'
import type { At } from '../../../src/client/operations/moments/moment-cursor.ts'
import { Undo, type UndoRequest } from '../../../src/layers/backup/undo/undo.ts'
import { momentOf } from './moment-fixture.ts'

export interface Window {
  readonly since: At
  readonly until: At
}

export interface UndoOptions
  extends Window,
    Partial<Pick<UndoRequest, 'isDryRun' | 'signal' | 'sliceBytes' | 'timeoutMs'>> {
  readonly splitsTransactions?: boolean
  readonly prefix?: string
  readonly onOutcome?: () => void
}

export async function windowOf(kv: KeyMesh, mistake: () => Promise<unknown>): Promise<Window> {
  const since = await momentOf(kv)
  await mistake()
  return { since, until: await momentOf(kv) }
}

/** Does what `keymesh undo` does. Returns a line for each transaction, sorted. */
export async function undoWindow(kv: KeyMesh, options: UndoOptions): Promise<string[]> {
  const { prefix = '', isDryRun = false, timeoutMs = 60_000, signal } = options
  const { context } = internalsOf(kv, 'undoWindow()')
  const map = context.map as ClusterMap
  const stampOf = async (at: At) =>
    (await runOperation(findMoment(context, { map, timeoutMs, at }), signal)).stamp
  const window = { since: await stampOf(options.since), until: await stampOf(options.until) }
  const undo = new Undo({
    ...options,
    ...window,
    context,
    map,
    prefix: utf8(prefix),
    isDryRun,
    timeoutMs
  })
  const lines: string[] = []
  await undo.open()
  await undo.run(({ changes, outcome }) => {
    const verdict = typeof outcome === 'string' ? outcome : `${outcome.reason} ${textOf(outcome)}`
    lines.push(`${changes.map(textOf).sort().join(',')}: ${verdict}`)
    options.onOutcome?.()
  })
  return lines.sort()
}

const textOf = ({ name }: { readonly name: string | Uint8Array }): string =>
  typeof name === 'string' ? name : String(utf8Text(name))
