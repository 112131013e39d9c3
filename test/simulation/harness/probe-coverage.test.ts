import { readdirSync, readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { probe, recordProbes } from '../../../src/platform/code-probe.ts'
import { filesUnder } from '../../tidy/source.ts'
import { listProbes, ProbeCoverage } from './probe-coverage.ts'

const FOLDERS = readdirSync('src').join('|')

test('every mark is named once, by its room and what happens', () => {
  const probes = listProbes()
  expect(probes.length).toBeGreaterThanOrEqual(80)
  expect(probes.filter((name, i) => probes.indexOf(name) !== i)).toEqual([])
  for (const name of probes) expect(name).toMatch(new RegExp(`^(${FOLDERS}): [a-z].{8,}$`))
})

test('every mark stands in its room, and its name is a literal', () => {
  for (const path of filesUnder('src').filter((file) => file.endsWith('.ts'))) {
    const text = readFileSync(path, 'utf8')
    if (!text.includes('/code-probe.ts')) continue
    const calls = [...text.matchAll(/\bprobe\(/g)].length
    const named = [...text.matchAll(/\bprobe\('([\w-]+): [^']+'\)/g)].map(([, folder]) => folder)
    expect([path, named.length]).toEqual([path, calls])
    for (const folder of named) expect(path.split('/')[1]).toBe(folder)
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
  const coverage = new ProbeCoverage(['a', 'b', 'c'])
  coverage.add(['a', 'b'])
  coverage.add(['a'])
  expect(coverage.unreached).toEqual(['c'])
  expect(coverage.report()).toEqual([
    '2 of 3 marks of rare paths reached',
    '  never: c',
    '  by 1 seeds: b',
    '  by 2 seeds: a'
  ])
})
