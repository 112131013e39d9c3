import { utf8 } from '../../base/protocol/bytes.ts'
import type { Scope } from '../backup-files/scope.ts'
import type { RestoreSource } from '../loading/restore-source.ts'
import type { Selection } from '../loading/selection.ts'
import type { LocatedStore } from '../loading/stores/locate.ts'
import { descriptorKey } from '../tables/catalogue.ts'

/** What a restore takes from its source, and where it puts that. */
export interface Choice {
  readonly selection: Selection
  readonly named?: { readonly scope: Scope; readonly store: LocatedStore }
}

/** Whether the source has the chosen table or file, or any of the chosen keys. */
export async function hasChoice(source: RestoreSource, choice: Choice): Promise<boolean> {
  const { selection, named } = choice
  if (named?.scope.kind === 'table') {
    if (await source.get(utf8(named.store.source + descriptorKey(named.scope.name)))) return true
  }
  for await (const { key } of source.puts(selection.from))
    return !named?.store.isExact || key.length === selection.from.length
  return false
}
