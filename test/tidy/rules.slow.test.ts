import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import {
  brokenAnchors,
  brokenLinks,
  lockGaps,
  machinePathViolations,
  missingScriptFiles,
  type Page,
  unlistedPages
} from '../support/pages.ts'
import * as bans from './bans.ts'
import { redefinedDurations } from './durations.ts'
import * as imports from './imports.ts'
import { partitionAccessViolations } from './partition-access.ts'
import { reasonViolations } from './reasons.ts'
import { retiredStepViolations } from './retired-steps.ts'
import { filesUnder, readSources, type Source } from './source.ts'
import { obsoleteGates } from './version-gates.ts'

// Checks the rules of CONTRIBUTING.md and the layers of docs/contributing/architecture.md on the
// whole checkout. planted.test.ts shows that each rule can fail.

const FOLDERS = ['src', 'test', 'bench', 'cluster'].filter((folder) => existsSync(folder))
const all = readSources(FOLDERS)
const src = all.filter((source) => source.path.startsWith('src/'))
const tests = all.filter((source) => source.path.startsWith('test/'))
const programs = all.filter(({ path }) => !path.startsWith('test/tidy/planted'))
const pages = [...FOLDERS, 'docs', 'bin', '.ci']
  .flatMap((folder) => (existsSync(folder) ? filesUnder(folder) : []))
  .concat(['README.md', 'CONTRIBUTING.md', 'CHANGELOG.md', 'SECURITY.md'])
  .concat(['package.json', 'vitest.config.ts'])
  .filter((path) => /\.(ts|js|md|json|txt|yaml|yml|service|sh)$|\/run$/.test(path))
  .filter((path) => !path.startsWith('test/tidy/planted'))
  .map((path): Page => ({ path, text: readFileSync(path, 'utf8') }))
const markdown = pages.filter(({ path }) => path.endsWith('.md'))

test('folders import only lower layers', () => {
  expect(imports.layerViolations(src)).toEqual([])
})

test('pure layers import only pure layers', () => {
  expect(imports.pureViolations(src)).toEqual([])
})

test('each package is imported only where it is allowed', () => {
  expect(imports.packageViolations(src)).toEqual([])
})

test('only adapters do I/O, and only composers import adapters', () => {
  const outside = src.filter((source) => bans.globalFindings(source).length > 0)
  const violations = imports.adapterViolations(src, new Set(outside.map(({ path }) => path)))
  // Add the line numbers in the misplaced files to the failure message.
  const misplaced = outside.filter(({ path }) => violations.some((v) => v.startsWith(`${path} `)))
  const locations = misplaced.flatMap((source) => bans.globalFindings(source).map(bans.show))
  expect([...violations, ...locations]).toEqual([])
})

test('the client never reaches storage', () => {
  expect(imports.clientReachViolations(src)).toEqual([])
})

test('no file is dead', () => {
  expect(imports.deadFiles(src)).toEqual([])
})

test('suites share code only through test/support', () => {
  expect(imports.suiteViolations(tests)).toEqual([])
})

test('no file uses forbidden syntax', () => {
  expect(findings(programs, bans.languageFindings)).toEqual([])
})

test('pure layers are synchronous and deterministic', () => {
  expect(findings(src, bans.pureFindings)).toEqual([])
})

test('no logic depends on the text of a message, or on an applied index as a flag', () => {
  expect(reasonViolations(src)).toEqual([])
})

test('only a view reads the keys of a partition', () => {
  expect(src.flatMap(partitionAccessViolations)).toEqual([])
})

test('no code asks for a cluster version that every served cluster has', () => {
  expect(obsoleteGates(src)).toEqual([])
})

test('only core/state/retired constructs a retired step', () => {
  expect(src.flatMap(retiredStepViolations)).toEqual([])
})

test('the core gives no other meaning to the name of a shared duration', () => {
  expect(redefinedDurations(src)).toEqual([])
})

test('no test sleeps, mocks or is disabled', () => {
  expect(findings(tests, bans.testFindings)).toEqual([])
})

test('unit tests mirror the folders of src', () => {
  expect(imports.mirrorViolations(tests, src)).toEqual([])
})

test('no page names a path of one machine', () => {
  expect(machinePathViolations(pages)).toEqual([])
})

test('no link between pages is broken', () => {
  expect(brokenAnchors(markdown)).toEqual([])
  expect(brokenLinks(markdown)).toEqual([])
})

test('the index links to every page', () => {
  const names = readdirSync('docs', { encoding: 'utf8', recursive: true })
  expect(unlistedPages(names, readFileSync('docs/README.md', 'utf8'))).toEqual([])
})

test('every script runs a file that exists', () => {
  expect(missingScriptFiles(JSON.parse(readFileSync('package.json', 'utf8')).scripts)).toEqual([])
})

test('the lock file has the packages of every platform', () => {
  expect(lockGaps(JSON.parse(readFileSync('package-lock.json', 'utf8')))).toEqual([])
})

function findings(sources: readonly Source[], rule: (source: Source) => bans.Finding[]): string[] {
  return sources.flatMap(rule).map(bans.show)
}
