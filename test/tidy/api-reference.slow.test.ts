import { readdirSync, readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { apiOf, ENTRY_POINTS } from '../docs/api-reference.ts'
import { typeNamesIn } from '../docs/declarations.ts'

// The docs test checks that the reference is current. These tests check that it is complete. The
// first two read the sources as text, so that they share no mistake with the generator.

/** The types of JavaScript and TypeScript, and the type parameters that have long names. */
const BUILT_IN = `AbortSignal AsyncDisposable AsyncIterableIterator Date Error Exclude Extract Field
  Iterable IterableIterator Omit Other Pick Promise PropertyKey ReadonlyMap Record
  Uint8Array`.split(/\s+/)

const page = readFileSync('docs/reference/client.md', 'utf8')
const { exported, supporting } = apiOf('client')

function findAll(pattern: RegExp, text: string): string[] {
  const found = Array.from(text.matchAll(pattern), ([, group = '']) => group)
  expect(found, `nothing matches ${pattern}`).not.toEqual([])
  return found
}

test.each([...ENTRY_POINTS])('the reference of %s has a section for each export', (name, path) => {
  const source = readFileSync(path, 'utf8')
  const exports = findAll(/^export (?:type |async )?(\{[^}]+\}|\w+ \w+)/gm, source)
  const names = findAll(/(?:type |function |interface )?(\w+)/g, exports.join())
  const text = readFileSync(`docs/reference/${name}.md`, 'utf8')
  const [sections = ''] = text.split('\n## Types that are not exported')
  expect(findAll(/^### \w+ (\w+)$/gm, sections).sort()).toEqual(names.sort())
})

test.each([...ENTRY_POINTS.keys()])('each export of %s has a doc comment', (name) => {
  const missing = apiOf(name).exported.filter(({ comment }) => comment === '')
  expect(missing.map(({ code }) => code)).toEqual([])
})

const apiFiles = readdirSync('src/client/api')

test.each(apiFiles)('the reference has each member in %s', (file) => {
  const source = readFileSync(`src/client/api/${file}`, 'utf8')
  for (const declaration of findAll(/^export (interface [^\n]*\{\n.*?)^\}/gms, source)) {
    const heading = `${/^interface \w+/.exec(declaration)}\n`
    const section = page.split('\n### ').find((text) => text.startsWith(heading)) ?? ''
    const documented = findAll(/^(?:#### \w+\.|- `(?=\w+\??: ))(\w+)/gm, section)
    const members = findAll(/^ {2}(?:readonly )?(\w+)/gm, declaration)
    expect(new Set(documented), heading).toEqual(new Set(members))
  }
})

test('the reference defines each type that it uses', () => {
  const all = [...exported, ...supporting]
  const defined = [...BUILT_IN, ...all.map(({ name }) => name)]
  const used = all.flatMap((one) => [one, ...one.members]).flatMap(typeNamesIn)
  expect(used.filter((name) => !defined.includes(name))).toEqual([])
})

test.each([
  ['ScanOptions', 'prefixes limit reverse keysOnly prefix start end consistency signal timeout'],
  ['LeasedPutOptions', 'retryOverloaded signal timeout ifRevision ttl keepTtl'],
  ['Lock', 'key token'],
  ['ConflictError', 'outcome retryable key']
])('the section of %s names the members that it inherits', (name, members) => {
  const section = page.split(/\n### \w+ /).find((text) => text.startsWith(`${name}\n`)) ?? ''
  const lists = findAll(/^Inherits (.+)/gm, section)
  expect(findAll(/(?<!\[)`(\w+)`/g, lists.join())).toEqual(members.split(' '))
})

test('each property has a meaning', () => {
  // An error's `code` is explained in its base class.
  expect(page.match(/^- `(?!code: ')[^`]+`$/gm)).toBeNull()
})

test('a parameter with a default value is shown as optional', () => {
  expect(page).toContain('run?: (lock: Lock) => unknown\n')
})

test('each method of the client has a doc comment', () => {
  const methods = exported.flatMap(({ members }) => members.filter(({ isMethod }) => isMethod))
  const missing = methods.filter(({ comment }) => comment === '')
  expect(missing.map(({ code }) => code)).toEqual([])
})
