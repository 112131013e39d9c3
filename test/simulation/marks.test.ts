import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { probe, recordProbes } from '../../src/platform/code-probe.ts'
import { filesUnder } from '../tidy/source.ts'
import { MarkTally, marksOf } from './marks.ts'

const ROOMS = 'control|raft|state|partition|transaction|storage|node|client|keyspace|wire|gateway'

test('every mark is named once, by its room and what happens', () => {
  const marks = marksOf()
  expect(marks.length).toBeGreaterThanOrEqual(80)
  expect(marks.filter((mark, i) => marks.indexOf(mark) !== i)).toEqual([])
  for (const mark of marks) expect(mark).toMatch(new RegExp(`^(${ROOMS}): [a-z].{8,}$`))
})

test('every mark stands in its room, and its name is a literal', () => {
  for (const path of filesUnder('src').filter((file) => file.endsWith('.ts'))) {
    if (path === 'src/platform/code-probe.ts') continue
    const text = readFileSync(path, 'utf8')
    const calls = [...text.matchAll(/\bprobe\(/g)].length
    const named = [...text.matchAll(/\bprobe\('(\w+): [^']+'\)/g)].map(([, room]) => room)
    expect([path, named.length]).toEqual([path, calls])
    for (const room of named) expect(path.split('/')[1]).toBe(room)
  }
})

test('marks are noted while somebody watches, by the last who does', () => {
  probe('nobody watches')
  const first = recordProbes()
  probe('one')
  probe('one')
  const second = recordProbes()
  probe('two')
  expect([[...first], [...second]]).toEqual([['one'], ['two']])
})

test('a tally tells what was never reached, and what hardly was', () => {
  const tally = new MarkTally(['a', 'b', 'c'])
  tally.add(['a', 'b'])
  tally.add(['a'])
  expect(tally.never).toEqual(['c'])
  expect(tally.report()).toEqual([
    '2 of 3 marks of rare paths reached',
    '  never: c',
    '  by 1 seeds: b',
    '  by 2 seeds: a'
  ])
})
