import { readFileSync } from 'node:fs'
import {
  type Api,
  ancestorsOf,
  type Declaration,
  readApi,
  type Signature,
  typeNamesIn
} from './declarations.ts'
import { code, codeBlock, formatTable } from './markdown.ts'

/** What a page can refer to. */
interface Scope {
  /** The declarations of the page, and those of the client. */
  readonly all: readonly Declaration[]
  /** The Markdown link to each declaration, by its name. */
  readonly links: ReadonlyMap<string, string>
}

const EXPORTS: Record<string, { types?: string }> = JSON.parse(
  readFileSync('package.json', 'utf8')
).exports

/** The source file of each entry point of the package, by the name of its page. */
export const ENTRY_POINTS: ReadonlyMap<string, string> = new Map(
  Object.entries(EXPORTS).flatMap(([path, { types }]) =>
    types === undefined
      ? []
      : [[path.slice(2) || 'client', types.replace(/^\.\/dist(.+)\.d\.ts$/, 'src$1.ts')] as const]
  )
)
/** What nearly every program uses. */
const FIRST = ['connect', 'KeyMesh', 'Tx', 'Lock']

/** The pages that have the other types which `page` uses. */
function basesOf(page: string): string[] {
  if (page === 'client') return []
  return page === 'react' ? ['client', 'tables'] : ['client']
}

export function apiOf(page: string): Api {
  const path = ENTRY_POINTS.get(page)
  if (path === undefined) throw new Error(`the package has no entry point ${page}`)
  const documented = basesOf(page).flatMap((base) => apiOf(base).exported)
  return readApi(
    path,
    documented.map(({ name }) => name)
  )
}

/** Formats everything that an entry point exports. */
export function formatApiReference(page: string): string {
  const { exported, supporting } = apiOf(page)
  const rest = exported
    .filter(({ name }) => !FIRST.includes(name))
    .sort((a, b) => Buffer.compare(Buffer.from(a.name), Buffer.from(b.name)))
  const types = rest.filter(({ kind }) => kind === 'interface' || kind === 'type')
  const sections = Object.entries({
    'The client': FIRST.flatMap((first) => exported.filter(({ name }) => name === first)),
    'Functions and constants': rest.filter(({ kind }) => kind === 'function' || kind === 'const'),
    Errors: rest.filter(({ kind }) => kind === 'class'),
    Options: types.filter(({ name }) => name.endsWith('Options')),
    Types: types.filter(({ name }) => !name.endsWith('Options')),
    'Types that are not exported': supporting
  }).filter(([, declarations]) => declarations.length > 0)
  const scope = scopeOf(page, [...exported, ...supporting])
  const index = sections.map(([title, declarations]) => [
    title,
    [...new Set(declarations.map(({ name }) => scope.links.get(name)))].join(', ')
  ])
  const blocks = sections.flatMap(([title, declarations]) => [
    `## ${title}`,
    ...declarations.flatMap((one, i) => [
      isOverload(declarations, i) ? '' : `### ${one.kind} ${one.name}`,
      ...formatDeclaration(one, scope)
    ])
  ])
  return [formatTable(['section', 'contents'], index), ...blocks].filter(Boolean).join('\n\n')
}

function scopeOf(page: string, own: readonly Declaration[]): Scope {
  const targets = [
    ...own.map((one) => ({ one, file: '' })),
    ...basesOf(page).flatMap((base) =>
      apiOf(base).exported.map((one) => ({ one, file: `${base}.md` }))
    )
  ].filter(({ one }, i, all) => i === all.findIndex((other) => other.one.name === one.name))
  const links = new Map(targets.map(({ one, file }) => [one.name, linkTo(one, file)]))
  return { all: targets.map(({ one }) => one), links }
}

function formatDeclaration(declaration: Declaration, scope: Scope): string[] {
  const ancestors = ancestorsOf(declaration, scope.all)
  // The list of inherited members has the links to the ancestors.
  const links = new Map(scope.links)
  for (const { name } of [declaration, ...ancestors]) links.delete(name)
  const others = { ...scope, links }
  const inherited = ancestors.flatMap(({ members }) => members)
  const methods = declaration.members.filter(({ isMethod }) => isMethod)
  return [
    ...formatSignature(declaration, others),
    ...formatMembers(declaration, inherited, others),
    formatInherited(declaration.members, ancestors, scope),
    ...methods.flatMap((one, i) => [
      isOverload(methods, i) ? '' : `#### ${declaration.name}.${one.name}`,
      ...formatSignature(one, others)
    ])
  ]
}

function formatMembers(
  { name, members }: Declaration,
  inherited: readonly Signature[],
  scope: Scope
): string[] {
  const commentOf = (member: Signature): string =>
    member.comment || (inherited.find((one) => one.name === member.name)?.comment ?? '')
  const methods = members.filter(({ isMethod }) => isMethod)
  const index = methods.map((one) => `[${code(one.name)}](#${(name + one.name).toLowerCase()})`)
  const rows = members
    .filter(({ isMethod }) => !isMethod)
    .map((one) => [
      code(one.code.replace(/(?<=[^{|,(])\n(?! *[|})])/g, '; ')),
      `${linkPages(commentOf(one))} ${seeAlso(one, scope)}`
    ])
    .map((cells) => cells.map((cell) => cell.replace(/\s+/g, ' ').trim()))
  return [
    methods.length > 3 ? `Methods: ${[...new Set(index)].join(', ')}.` : '',
    rows.length > 0 ? formatTable(['property', 'meaning'], rows) : ''
  ]
}

function formatInherited(
  own: readonly Signature[],
  ancestors: readonly Declaration[],
  { links }: Scope
): string {
  const seen = new Set(own.map(({ name }) => name))
  const items = ancestors.flatMap((ancestor) => {
    const names = ancestor.members.map(({ name }) => name).filter((name) => !seen.has(name))
    for (const name of names) seen.add(name)
    const link = links.get(ancestor.name)
    return names.length > 0 ? `- ${names.map(code).join(', ')} from ${link}` : []
  })
  return items.length > 0 ? `It inherits:\n\n${items.join('\n')}` : ''
}

function formatSignature(signature: Signature, scope: Scope): string[] {
  const [text = '', ...examples] = signature.comment.split('\n@example\n')
  return [
    codeBlock('ts declaration', signature.code),
    linkPages(text),
    ...examples.map((example) => codeBlock('ts fragment', example)),
    seeAlso(signature, scope)
  ]
}

/** Markdown has no links within code, so the types of a signature are listed after it. */
function seeAlso(signature: Signature, { all, links }: Scope): string {
  const targets = [...new Set(typeNamesIn(signature))].flatMap((name) => {
    const link = links.get(name)
    const options = all.find((one) => one.name === name && name.endsWith('Options'))
    return link === undefined ? [] : link + (options ? listOptions(options, all) : '')
  })
  return targets.length > 0 ? `See ${targets.join(', ')}.` : ''
}

/** Names the options beside the call that takes them. */
function listOptions(options: Declaration, all: readonly Declaration[]): string {
  const members = [options, ...ancestorsOf(options, all)].flatMap((one) => one.members)
  const first = members.filter((one) => one === members.find(({ name }) => name === one.name))
  const names = first.filter((one) => !one.code.endsWith(': never')).map(({ name }) => code(name))
  return names.length > 0 ? ` (${names.join(', ')})` : ''
}

function isOverload(signatures: readonly Signature[], index: number): boolean {
  return signatures[index - 1]?.name === signatures[index]?.name
}

function linkTo({ kind, name }: Declaration, page: string): string {
  return `[${code(name)}](${page}#${kind}-${name.toLowerCase()})`
}

function linkPages(comment: string): string {
  return comment.replace(/docs\/([\w/-]+\.md)/g, '[$1](../$1)')
}
