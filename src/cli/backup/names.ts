import { startsWith, utf8, utf8Text } from '../../base/protocol/bytes.ts'
import { errorOf, failure } from '../../base/protocol/errors.ts'
import { checkPrefix } from '../../client/keys/claim-prefix.ts'
import { type Choice, hasChoice } from '../../layers/backup/choice.ts'
import type { BackupHeader } from '../../layers/backup-files/file-format.ts'
import {
  defaultPrefixOf,
  describeScope,
  keyPrefixOf,
  SCOPE_KINDS,
  type Scope
} from '../../layers/backup-files/scope.ts'
import { checkFolder, checkNewPath, checkPath } from '../../layers/files/arguments.ts'
import type { IndexedBackup } from '../../layers/loading/indexed-backup.ts'
import { quoteKey, selectionOf } from '../../layers/loading/selection.ts'
import { FILES_LAYER, type Layer, TABLES_LAYER } from '../../layers/loading/stores/layers.ts'
import { checkName } from '../../layers/tables/definition.ts'
import { InvalidOptions } from '../../node/options.ts'
import type { SettingValues } from '../settings.ts'
import { readPrefix } from './target.ts'

type Contents = Pick<BackupHeader, 'prefix' | 'scope'>

export const NAME_ADVICE =
  'to select a table, folder or file by name, use --table, --folder or --file'

export const layerOfScope = ({ kind }: Scope): Layer =>
  kind === 'table' ? TABLES_LAYER : FILES_LAYER

/** Reads `--table`, `--folder` or `--file`. */
export function readScope(values: SettingValues): Scope | undefined {
  const [kind, other] = SCOPE_KINDS.filter((one) => values.has(one))
  if (other !== undefined) throw new InvalidOptions(`--${kind} and --${other} cannot be combined`)
  return kind && scopeOf(kind, String(values.get(kind)))
}

/** Returns the prefix of a store as text. */
export function storePrefixOf(prefix: Uint8Array): string {
  const text = utf8Text(prefix)
  if (text === undefined) throw new InvalidOptions('the prefix of a store must be text')
  checkPrefix(text)
  return text
}

/** With a name, `--prefix` and `--to-prefix` are the prefixes of stores. */
export function readChoice(values: SettingValues, header: Contents): Choice {
  const [prefix, toPrefix] = [readPrefix(values, 'prefix'), readPrefix(values, 'toPrefix')]
  const scope = readScope(values) ?? header.scope
  if (scope === undefined) {
    if (values.has('to')) throw new InvalidOptions('--to needs --table, --folder or --file')
    return { selection: selectionOf(header.prefix, prefix, toPrefix) }
  }
  const source = storePrefixOf(
    prefix ?? (header.scope ? header.prefix : utf8(defaultPrefixOf(scope)))
  )
  const target = toPrefix === undefined ? source : storePrefixOf(toPrefix)
  const wanted = utf8(source + keyPrefixOf(scope))
  const saved = savedPrefixOf(header, scope, wanted)
  const renamed = utf8(target + keyPrefixOf(renamedScope(values, scope)))
  const selection = selectionOf(saved, wanted, renamed)
  const [from, to] = [textAfter(selection.from, source), textAfter(selection.to, target)]
  const isExact = scope.kind === 'file' || header.scope?.kind === 'file'
  const store = { layer: layerOfScope(scope), source, target, from, to, isExact }
  return { selection, named: { scope, store } }
}

/** Rejects with `not_found` unless the backup has the table, folder or file. */
export async function requireSaved(backup: IndexedBackup, choice: Choice) {
  if (choice.named === undefined || (await hasChoice(backup, choice))) return
  const { scope, store } = choice.named
  const others = [...(await backup.markers())].filter(
    ([prefix, marker]) => marker === store.layer.marker && prefix !== store.source
  )
  const advice = others.map(
    ([prefix]) => `; it has a store with --prefix ${JSON.stringify(prefix)}`
  )
  const place = `${describeScope(scope)} below ${JSON.stringify(store.source)}`
  throw errorOf(failure('not_found', `the backup has no ${place}${advice[0] ?? ''}`))
}

function scopeOf(kind: Scope['kind'], name: string): Scope {
  if (kind === 'table') checkName(name, 'a table')
  return { kind, name: { table: () => name, folder: checkFolder, file: checkPath }[kind](name) }
}

/** As with `cp`, a file goes into its new name if that ends with a slash. */
export function renamedScope(values: SettingValues, scope: Scope): Scope {
  const to = values.get('to') as string | undefined
  if (to === undefined) return scope
  const { kind, name } = scope
  if (kind === 'file') {
    return { kind, name: checkNewPath(to.endsWith('/') ? to + name.split('/').at(-1) : to) }
  }
  const renamed = scopeOf(kind, to)
  if (kind === 'folder' && renamed.name !== '') checkNewPath(renamed.name.slice(0, -1))
  return renamed
}

/**
 * Returns what all saved keys of rows or files begin with. Throws if `wanted` is not among them.
 */
function savedPrefixOf(header: Contents, scope: Scope, wanted: Uint8Array): Uint8Array {
  const { prefix, scope: own } = header
  const saved = own ? utf8(storePrefixOf(prefix) + keyPrefixOf(own)) : prefix
  const isInside =
    startsWith(wanted, saved) && (own?.kind !== 'file' || wanted.length === saved.length)
  if (isInside || (scope.kind !== 'file' && startsWith(saved, wanted))) return saved
  const content = own ? `the ${describeScope(own)} below` : 'keys that begin with'
  throw new InvalidOptions(
    `the backup has only ${content} ${quoteKey(prefix)}, and not the ${describeScope(scope)}; ` +
      'for a store with another prefix, give --prefix'
  )
}

const textAfter = (key: Uint8Array, prefix: string): string =>
  new TextDecoder().decode(key.subarray(utf8(prefix).length))
