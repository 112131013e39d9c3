import { PREFIX_DEFAULT as FILES_PREFIX, fileKey } from '../files/layout.ts'
import { PREFIX_DEFAULT as TABLES_PREFIX } from '../tables/catalogue.ts'

/** Backup files store the position in this list, so its order must never change. */
export const SCOPE_KINDS = ['table', 'folder', 'file'] as const

/** One table, folder or file of a store. The name of a folder is empty or ends with a slash. */
export interface Scope {
  readonly kind: (typeof SCOPE_KINDS)[number]
  readonly name: string
}

export const defaultPrefixOf = ({ kind }: Scope): string =>
  kind === 'table' ? TABLES_PREFIX : FILES_PREFIX

/** What the keys of the scope's rows or files begin with, after the prefix of their store. */
export const keyPrefixOf = ({ kind, name }: Scope): string =>
  kind === 'table' ? `r/${name}/` : fileKey(name)

export const describeScope = ({ kind, name }: Scope): string =>
  `${kind} ${JSON.stringify(name || '/')}`

export const isSameScope = (a: Scope | undefined, b: Scope | undefined): boolean =>
  a?.kind === b?.kind && a?.name === b?.name
