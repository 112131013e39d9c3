import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { probe, recordProbes } from '../../../src/base/platform/code-probe.ts'
import { filesUnder } from '../../tidy/source.ts'
import { listProbes, ProbeCoverage } from './probe-coverage.ts'
import { RARE_PROBES } from './rare-probes.ts'

/** The folder below one of the eight, such as `raft`. */
const folderOf = (path: string): string | undefined => path.split('/')[2]
const FOLDERS = [...new Set(filesUnder('src').map(folderOf))].join('|')

test('probe names are unique and have the form "folder: event"', () => {
  const probes = listProbes()
  expect(probes.length).toBeGreaterThanOrEqual(80)
  expect(probes.filter((name, i) => probes.indexOf(name) !== i)).toEqual([])
  for (const name of probes) expect(name).toMatch(new RegExp(`^(${FOLDERS}): [a-z].{8,}$`))
})

test('every probe name is a literal that starts with its folder', () => {
  for (const path of filesUnder('src').filter((file) => file.endsWith('.ts'))) {
    const text = readFileSync(path, 'utf8')
    if (!text.includes('/code-probe.ts')) continue
    const calls = [...text.matchAll(/\bprobe\(/g)].length
    const named = [...text.matchAll(/\bprobe\('([\w-]+): [^']+'\)/g)].map(([, folder]) => folder)
    expect([path, named.length]).toEqual([path, calls])
    for (const folder of named) expect(folderOf(path)).toBe(folder)
  }
})

test('only the latest recorder receives probes', () => {
  probe('not recorded')
  const first = recordProbes()
  probe('one')
  probe('one')
  const second = recordProbes()
  probe('two')
  expect([[...first], [...second]]).toEqual([['one'], ['two']])
})

test('the seeds must reach the probes that are not listed as rare', () => {
  const coverage = new ProbeCoverage(['a', 'b', 'c', 'rare'], ['rare', 'deleted'])
  coverage.add(['a', 'b'])
  coverage.add(['a'])
  expect([coverage.missed, coverage.unknown]).toEqual([['c'], ['deleted']])
  expect(coverage.report()).toEqual([
    '2 of 4 code probes reached',
    '  by 0 seeds: c',
    '  by 1 seeds: b',
    '  by 2 seeds: a',
    '  listed as rare, but does not exist: deleted'
  ])
  expect(coverage.report(true)).toContain('  by 0 seeds, listed as rare: rare')
})

test('the probes that are listed as rare exist, and their list only shrinks', () => {
  expect(new ProbeCoverage().unknown).toEqual([])
  // Lower this number with the list, and never raise it.
  expect(RARE_PROBES).toHaveLength(45)
})
