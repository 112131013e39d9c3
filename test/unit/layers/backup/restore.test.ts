import { expect, test } from 'vitest'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import { select, selectionOf } from '../../../../src/layers/loading/selection.ts'
import { collect, inBatches } from '../../../support/backup/fixture.ts'

const optional = (text: string | undefined) => (text === undefined ? undefined : utf8(text))

test.each([
  ['', undefined, 'q/', '', 'q/'],
  ['a/', undefined, undefined, 'a/', 'a/'],
  ['a/', undefined, 'q/', 'a/', 'q/'],
  ['a/', 'a/b/', undefined, 'a/b/', 'a/b/'],
  ['a/b/', 'a/', 'q/', 'a/b/', 'q/b/'],
  ['a/', '', undefined, 'a/', 'a/']
])('backup %j with prefix %j to %j maps %j to %j', (...[saved, prefix, toPrefix, from, to]) => {
  expect(selectionOf(utf8(saved), optional(prefix), optional(toPrefix))).toEqual({
    from: utf8(from),
    to: utf8(to)
  })
})

test('prefixes that select nothing or give invalid keys are refused', async () => {
  expect(() => selectionOf(utf8('a/'), utf8('b/'))).toThrow('only keys that begin with "a/"')
  const rename = (to: string) =>
    collect(
      select(inBatches([{ type: 'delete', key: utf8('a') }]), { from: utf8('a'), to: utf8(to) })
    )
  await expect(rename('')).rejects.toThrow('"a" would become empty')
  await expect(rename('x'.repeat(4_097))).rejects.toThrow('would have 4097 bytes')
})
