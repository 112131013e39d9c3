import { existsSync } from 'node:fs'
import { expect, test } from 'vitest'
import { readingsOf, reasonViolations, TRANSLATIONS } from './reasons.ts'
import { sourceOf } from './source.ts'

test.each([
  ["error.message.includes('old')", "error.code.includes('old')"],
  ["fault?.message.startsWith('old')", "message.topic.startsWith('$')"],
  ['error.message === REMOVED', 'error.message === lastMessage'],
  ["'closed' !== errorMessage(error)", "'' !== errorMessage(error)"],
  ["reason === 'the disk is old'", "reason === 'stale_disk'"],
  ['FULL.test(String(error))', 'FULL.test(String(value))'],
  ["/a/.exec(error?.message ?? '')", "/a/.exec(error?.code ?? '')"],
  ['reason.slice(5)', 'reasons.slice(5)'],
  ["reply.text.split(' ')", "line.text.split(' ')"],
  ['const a = error.message.trim(); a.match(B)', 'const a = error.code.trim(); a.match(B)'],
  ["const { message: a } = error; a.replace(B, '')", "const { code: a } = error; a.replace(B, '')"],
  ['switch (error.message) {}', 'switch (error.code) {}'],
  ['reply.applied > 0', 'reply.applied > known'],
  ['if (!reply.applied) a()', 'a(reply.applied)'],
  ['const { applied } = reply; 0 === applied', 'const { applied } = page; 0 === applied'],
  ['({ applied }: Reply) => (applied ? 1 : 2)', '({ applied }: Reply) => applied']
])('%s is reported, and %s is not', (planted, allowed) => {
  const places = (code: string): string[] =>
    readingsOf(sourceOf('src/x.ts', `export function f() { ${code} }`)).map(({ place }) => place)
  expect([places(planted), places(allowed)]).toEqual([['src/x.ts#f'], []])
})

test('an exception covers one declaration, and is reported once it is needless', () => {
  const source = sourceOf('src/x.ts', 'const f = A.test(message)\nconst g = A.test(message)')
  expect(reasonViolations([source], ['src/x.ts#f', 'src/x.ts#h'])).toEqual([
    'src/x.ts#g, line 2: use a code, a field or a class',
    'src/x.ts#h needs no exception'
  ])
})

test('each translation has a test', () => {
  const exists = (name: string): boolean =>
    ['.ts', '.test.ts', '.slow.test.ts', '.long.test.ts'].some((ending) =>
      existsSync(`test/${name}${ending}`)
    )
  expect(Object.values(TRANSLATIONS).filter((name) => !exists(name))).toEqual([])
})
