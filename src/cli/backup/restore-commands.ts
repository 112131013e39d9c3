import { formatDuration } from '../../base/platform/units.ts'
import { CLIENT_SETTINGS } from '../client-settings.ts'
import { kebab, type SettingValues } from '../settings.ts'
import { quoteWord } from '../shell-words.ts'
import { readScope, renamedScope } from './names.ts'

const REPEATED = [
  ...['prefix', 'toPrefix', 'table', 'folder', 'file', 'to', 'database'],
  ...['deleteOthers', 'splitTransactions', 'base64url', 'yes'],
  ...CLIENT_SETTINGS.map(({ name }) => name)
]

/** The command that restores the same selection in the same cluster to the moment `cursor`. */
export function repeatCommand(values: SettingValues, cursor: string): string {
  return ['keymesh restore --at', cursor, ...repeatedWords(values)].join(' ')
}

/** The `keymesh undo` with the same selection in the same cluster, between two cursors. */
export function repeatUndoCommand(values: SettingValues, since: string, until: string): string {
  return ['keymesh undo --since', since, '--until', until, ...repeatedWords(values)].join(' ')
}

function repeatedWords(values: SettingValues): readonly string[] {
  return REPEATED.flatMap((name) => {
    const [flag, value] = [`--${kebab(name)}`, values.get(name) ?? false]
    if (typeof value === 'boolean') return value ? [flag] : []
    const items = name === 'timeout' ? [formatDuration(Number(value))] : [value].flat()
    return items.flatMap((item) => [flag, quoteWord(String(item))])
  })
}

/**
 * The command that returns the target of a restore to the moment `cursor`. After a copy it asks for
 * confirmation, because the target may hold much more than what was copied.
 */
export function undoCommand(values: SettingValues, cursor: string, copies: boolean): string {
  const [scope, toPrefix] = [readScope(values), values.get('toPrefix')]
  const target = new Map(values).set('yes', !copies)
  if (scope !== undefined) target.set(scope.kind, renamedScope(values, scope).name || '/')
  if (toPrefix !== undefined) target.set('prefix', toPrefix)
  for (const name of ['to', 'toPrefix', 'deleteOthers']) target.delete(name)
  return repeatCommand(target, cursor)
}
