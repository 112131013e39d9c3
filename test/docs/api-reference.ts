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
/** So many signatures name these types that links to them would hide the other links. */
const FAMILIAR = ['CallOptions', 'ClientOrReader', 'FileCallOptions', 'Key', 'KeyMesh', 'OneOf']
/** A page with fewer declarations needs no index. */
const INDEXED_DECLARATIONS_MIN = 20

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
  const hasIndex = exported.length >= INDEXED_DECLARATIONS_MIN
  const top = hasIndex ? formatTable(['section', 'contents'], index) : ''
  return [top, ...blocks].filter(Boolean).join('\n\n')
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
  const family = [declaration, ...ancestors].map(({ name }) => name)
  // The list of inherited members has the links to the ancestors.
  const links = new Map(scope.links)
  for (const name of family) links.delete(name)
  const others = { ...scope, links }
  const [header = '', ...text] = formatSignature(declaration, others)
  // The heading and the inherited members say all that such a header would.
  const isPlain =
    /^(class|interface) [^<]+$/.test(declaration.code) &&
    typeNamesIn(declaration).every((name) => family.includes(name))
  return [
    isPlain ? '' : header,
    ...text,
    formatProperties(declaration, others),
    formatInherited(declaration.members, ancestors, scope),
    ...formatMethods(declaration, others)
  ]
}

function formatProperties({ members }: Declaration, scope: Scope): string {
  const items = members
    .filter(({ isMethod }) => !isMethod)
    .map((property) => {
      const meaning = `${linkPages(property.comment)} ${seeAlso(property, scope)}`.trim()
      const item = [code(shorten(property.code)), meaning].filter(Boolean).join(': ')
      return `- ${item.replace(/\s+/g, ' ')}`
    })
  return items.join('\n')
}

/** Puts a property on one line, without `readonly` and without the `undefined` that `?` implies. */
function shorten(property: string): string {
  return property
    .replace(/(?<=[^{|,(:])\n(?! *[|})])/g, '; ')
    .replace(/^readonly /, '')
    .replace(/^(\w+\?:)\s+(?:\| )?(.+?)\s+\| undefined$/s, '$1 $2')
}

/** Methods without a comment share one block, and the others get a section each. */
function formatMethods({ name, members }: Declaration, scope: Scope): string[] {
  const methods = members.filter(({ isMethod }) => isMethod)
  const bare = methods.filter(({ comment }) => comment === '').map((one) => one.code)
  const described = methods.filter(({ comment }) => comment !== '')
  const index = new Set(
    described.map((one) => `[${code(one.name)}](#${(name + one.name).toLowerCase()})`)
  )
  return [
    index.size > 8 ? `Methods: ${[...index].join(', ')}.` : '',
    bare.length > 0 ? codeBlock('ts declaration', bare.join('\n')) : '',
    ...described.flatMap((one, i) => [
      isOverload(described, i) ? '' : `#### ${name}.${one.name}`,
      ...formatSignature(one, scope)
    ])
  ]
}

function formatInherited(
  own: readonly Signature[],
  ancestors: readonly Declaration[],
  { links }: Scope
): string {
  const seen = new Set(own.map(({ name }) => name))
  const parts = ancestors.flatMap((ancestor) => {
    const names = ancestor.members.map(({ name }) => name).filter((name) => !seen.has(name))
    for (const name of names) seen.add(name)
    const link = links.get(ancestor.name)
    return names.length > 0 ? `${names.map(code).join(', ')} from ${link}` : []
  })
  return parts.length > 0 ? `Inherits ${parts.join('; ')}.` : ''
}

function formatSignature(signature: Signature, scope: Scope): string[] {
  const [text = '', ...examples] = signature.comment.split('\n@example\n')
  return [
    codeBlock('ts declaration', signature.code.replace(/readonly (?=\w+\??:)/g, '')),
    linkPages(text),
    ...examples.map((example) => codeBlock('ts fragment', example)),
    seeAlso(signature, scope)
  ]
}

/** Markdown has no links within code, so the types of a signature are listed after it. */
function seeAlso(signature: Signature, { links }: Scope): string {
  const targets = [...new Set(typeNamesIn(signature))]
    .filter((name) => signature.comment === '' || !FAMILIAR.includes(name))
    .flatMap((name) => links.get(name) ?? [])
  return targets.length > 0 ? `See ${targets.join(', ')}.` : ''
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
