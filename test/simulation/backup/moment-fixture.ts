import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { ClusterMap } from '../../../src/base/protocol/cluster/map.ts'
import { readChoice } from '../../../src/cli/backup/names.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import { runOperation } from '../../../src/client/calls/promises.ts'
import { bytes } from '../../../src/client/codecs/codecs.ts'
import { resolveTypedTime } from '../../../src/client/keys/typed-time.ts'
import { findMoment } from '../../../src/client/operations/moments/history-range.ts'
import type { At } from '../../../src/client/operations/moments/moment-cursor.ts'
import type { Crossing } from '../../../src/layers/backup/moments/crossings.ts'
import { MomentRestore } from '../../../src/layers/backup/moments/moment-restore.ts'
import type { Scope } from '../../../src/layers/backup-files/scope.ts'
import type { Change } from '../../../src/layers/loading/stores/store-restore.ts'
import { withCuts } from '../../../src/layers/moments/open-cuts.ts'

export interface MomentOptions {
  readonly at: At
  readonly prefix?: string
  readonly toPrefix?: string
  readonly scope?: Scope
  readonly splitsTransactions?: boolean
  readonly timeoutMs?: number
  readonly signal?: AbortSignal
  readonly afterCheck?: () => void
  readonly beforeWrites?: () => Promise<void>
  /** Is called for each change while the restore writes. */
  readonly onChange?: () => void
}

const TIMEOUT_MS = 60_000

export function momentOf<V>(kv: KeyMesh<V>, text = 'now'): Promise<At> {
  const { context } = internalsOf(kv, 'momentOf()')
  const map = context.map as ClusterMap
  return resolveTypedTime(context, { map, timeoutMs: TIMEOUT_MS, name: '--at', text })
}

/** Does what `keymesh restore --at --delete-others` does. Returns its changes as sorted lines. */
export async function restoreToMoment<V>(client: KeyMesh<V>, options: MomentOptions) {
  const { at, prefix, toPrefix, scope, timeoutMs = TIMEOUT_MS, signal } = options
  const kv = client.namespace('', { codec: bytes })
  const { context } = internalsOf(kv, 'restoreToMoment()')
  const map = context.map as ClusterMap
  const values = new Map<string, string>(scope && [[scope.kind, scope.name]])
  if (prefix !== undefined) values.set('prefix', prefix)
  if (toPrefix !== undefined) values.set('toPrefix', toPrefix)
  const choices = [readChoice(values, { prefix: utf8('') })]
  const { stamp } = await runOperation(findMoment(context, { map, timeoutMs, at }), signal)
  const [planned, changes, skipped]: [string[], string[], string[]] = [[], [], []]
  const onSkipped = (message: string): void => void skipped.push(message)
  const { splitsTransactions = false } = options
  const request = { context, map, stamp, choices, splitsTransactions, timeoutMs, signal, onSkipped }
  return await withCuts(context, signal, async (openCut) => {
    const restore = new MomentRestore({ ...request, openCut, deletesOthers: true })
    await restore.open()
    await restore.check((change) => planned.push(lineOf(change)))
    options.afterCheck?.()
    let undoCursor = ''
    let doubt: Crossing | undefined
    await restore.run({
      async beforeWrites(crossing) {
        doubt = crossing
        undoCursor = String(await momentOf(kv))
        await options.beforeWrites?.()
      },
      onChange(change) {
        changes.push(lineOf(change))
        options.onChange?.()
      }
    })
    const lines = { planned: planned.sort(), changes: changes.sort() }
    return { ...lines, skipped, undoCursor, doubt }
  })
}

const lineOf = ({ action, kind, name }: Change): string =>
  `${action} ${kind} ${typeof name === 'string' ? name : utf8Text(name)}`
