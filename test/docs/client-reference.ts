import {
  ancestorsOf,
  type Declaration,
  readApi,
  type Signature,
  typeNamesIn
} from './declarations.ts'
import { code, codeBlock, formatTable } from './markdown.ts'

/** The Markdown link to each declaration, by its name. */
type Links = ReadonlyMap<string, string>

export const CLIENT_ENTRY_POINT = 'src/client/index.ts'
/** What nearly every program uses. */
const FIRST = ['connect', 'KeyMesh', 'Tx', 'Lock']

/** Formats everything that the package `keymesh` exports. */
export function formatClientReference(): string {
  const { exported, supporting } = readApi(CLIENT_ENTRY_POINT)
  const rest = exported
    .filter(({ name }) => !FIRST.includes(name))
    .sort((a, b) => Buffer.compare(Buffer.from(a.name), Buffer.from(b.name)))
  const types = rest.filter(({ kind }) => kind === 'interface' || kind === 'type')
  const sections = Object.entries({
    'The client': FIRST.flatMap((first) => exported.filter(({ name }) => name === first)),
    'Functions and codecs': rest.filter(({ kind }) => kind === 'function' || kind === 'const'),
    Errors: rest.filter(({ kind }) => kind === 'class'),
    Options: types.filter(({ name }) => name.endsWith('Options')),
    'Other types': types.filter(({ name }) => !name.endsWith('Options')),
    'Types that are not exported': supporting
  })
  const index = sections.map(([title, all]) => [title, [...new Set(all.map(linkTo))].join(', ')])
  const blocks = sections.flatMap(([title, declarations]) => [
    `## ${title}`,
    ...declarations.flatMap((one, i) => [
      isOverload(declarations, i) ? '' : `### ${one.kind} ${one.name}`,
      ...formatDeclaration(one, [...exported, ...supporting])
    ])
  ])
  return [formatTable(['section', 'contents'], index), ...blocks].filter(Boolean).join('\n\n')
}

function formatDeclaration(declaration: Declaration, all: readonly Declaration[]): string[] {
  const ancestors = ancestorsOf(declaration, all)
  // The list of inherited members has the links to the ancestors.
  const others = all.filter((one) => one !== declaration && !ancestors.includes(one))
  const links = new Map(others.map((one) => [one.name, linkTo(one)]))
  return [...formatSignature(declaration, links), ...formatMembers(declaration, ancestors, links)]
}

function formatMembers(
  { name, members }: Declaration,
  ancestors: readonly Declaration[],
  links: Links
): string[] {
  const inherited = ancestors.flatMap((ancestor) => ancestor.members)
  const commentOf = (member: Signature): string =>
    member.comment || (inherited.find((one) => one.name === member.name)?.comment ?? '')
  const methods = members.filter(({ isMethod }) => isMethod)
  const index = methods.map((one) => `[${code(one.name)}](#${(name + one.name).toLowerCase()})`)
  const rows = members
    .filter(({ isMethod }) => !isMethod)
    .map((one) => [code(one.code), `${linkPages(commentOf(one))} ${seeAlso(one, links)}`])
    .map((cells) => cells.map((cell) => cell.replace(/\s+/g, ' ').trim()))
  return [
    methods.length > 3 ? `Methods: ${[...new Set(index)].join(', ')}.` : '',
    rows.length > 0 ? formatTable(['property', 'meaning'], rows) : '',
    formatInherited(members, ancestors),
    ...methods.flatMap((one, i) => [
      isOverload(methods, i) ? '' : `#### ${name}.${one.name}`,
      ...formatSignature(one, links)
    ])
  ]
}

function formatInherited(own: readonly Signature[], ancestors: readonly Declaration[]): string {
  const seen = new Set(own.map(({ name }) => name))
  const items = ancestors.flatMap((ancestor) => {
    const names = ancestor.members.map(({ name }) => name).filter((name) => !seen.has(name))
    for (const name of names) seen.add(name)
    return names.length > 0 ? `- ${names.map(code).join(', ')} from ${linkTo(ancestor)}` : []
  })
  return items.length > 0 ? `It inherits:\n\n${items.join('\n')}` : ''
}

function formatSignature(signature: Signature, links: Links): string[] {
  const [text = '', ...examples] = signature.comment.split('\n@example\n')
  return [
    codeBlock('ts declaration', signature.code),
    linkPages(text),
    ...examples.map((example) => codeBlock('ts fragment', example)),
    seeAlso(signature, links)
  ]
}

/** Markdown has no links within code, so the types of a signature are listed after it. */
function seeAlso(signature: Signature, links: Links): string {
  const names = new Set(typeNamesIn(signature))
  const targets = [...names].flatMap((name) => links.get(name) ?? [])
  return targets.length > 0 ? `See ${targets.join(', ')}.` : ''
}

function isOverload(signatures: readonly Signature[], index: number): boolean {
  return signatures[index - 1]?.name === signatures[index]?.name
}

function linkTo({ kind, name }: Declaration): string {
  return `[${code(name)}](#${kind}-${name.toLowerCase()})`
}

function linkPages(comment: string): string {
  return comment.replace(/docs\/([\w/-]+\.md)/g, '[$1](../$1)')
}
