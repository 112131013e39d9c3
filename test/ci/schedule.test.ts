import { execFileSync } from 'node:child_process'
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { groupOf, longParts } from '../long-parts.ts'
import { MUTANTS } from '../mutants/all.ts'
import { openCheckout } from './checkout.ts'
import { type Checkout, type LastRun, schedule, withPostponed, withRun } from './schedule.ts'

const PARTS = [...'abcde'].map((name) => ({ name, paths: [`${name}/`] }))
const PASSED = PARTS.map(({ name }) => ({ part: name, commit: 'old', hasPassed: true }))

/** Shows the parts that are not merely in rotation in upper case. */
function order(history: readonly LastRun[], changesSince: Checkout['changesSince'], offset = 0) {
  return schedule(PARTS, history, { commit: 'new', offset, changesSince })
    .map(({ name, reason }) => (reason === 'rotation' ? name : name.toUpperCase()))
    .join('')
}

test('touched parts come first, except for the part that has waited longest', () => {
  expect(order(PASSED, () => ['d/x', 'e/x', 'other'])).toBe('DaEbc')
})

test('a touched part that was left out stays touched in later runs', () => {
  const history = withRun(PASSED, { part: 'd', commit: 'recent', hasPassed: true })
  expect(order(history, (commit) => (commit === 'old' ? ['d/x', 'e/x'] : []))).toBe('Eabcd')
})

test('a failed part runs again, and so do the parts of the same commit', () => {
  const same = withRun(PASSED, { part: 'c', commit: 'new', hasPassed: true })
  const history = withRun(same, { part: 'd', commit: 'old', hasPassed: false })
  expect(order(history, () => ['e/x'])).toBe('DCEab')
})

test('an unknown commit falls back to the base, and an unknown base touches everything', () => {
  expect(order(PASSED, (commit) => (commit === undefined ? ['c/x'] : undefined))).toBe('Cabde')
  expect(order([], () => undefined, 7)).toBe('CDEAB')
})

test.each([
  ['nothing', []],
  ['the same file', ['src/core/storage/file.ts']],
  ['everything', undefined]
])('N runs reach all N parts of the rotation if each changes %s', (_, changes) => {
  const parts = longParts()
  const rotating = parts.filter((part) => groupOf(part) !== 'mutants')
  let history: LastRun[] = []
  for (let round = 0; round < 2; round++) {
    const waiting = new Set(rotating.map(({ name }) => name))
    for (let run = 0; run < rotating.length; run++) {
      const checkout = { commit: `${round}.${run}`, offset: run ** 2, changesSince: () => changes }
      for (const { name } of schedule(parts, history, checkout).slice(0, 2)) {
        history = withRun(history, { part: name, commit: checkout.commit, hasPassed: true })
        waiting.delete(name)
      }
    }
    expect([...waiting]).toEqual([])
  }
})

test('mutants run only after a change of their files, or after they failed', () => {
  const parts = ['mutants:1', 'mutants:2', 'other'].map((name, i) => ({ name, paths: [`${i}/`] }))
  const names = (changes: readonly string[], history: readonly LastRun[] = []) =>
    schedule(parts, history, { commit: 'new', offset: 0, changesSince: () => changes }).map(
      ({ name }) => name
    )
  expect(names([])).toEqual(['other'])
  expect(names(['1/file.ts'])).toEqual(['mutants:2', 'other'])
  expect(names([], [{ part: 'mutants:1', hasPassed: false }])).toEqual(['mutants:1', 'other'])
})

test('postponed mutants stay touched when the base has moved on', () => {
  const parts = [{ name: 'mutants:1', paths: ['a/'] }]
  const changesSince = (commit = 'newer base') => (commit === 'base' ? ['a/file.ts'] : [])
  const checkout = { commit: 'new', base: 'base', offset: 0, changesSince }
  expect(schedule(parts, [], checkout)).toEqual([])
  const history = withPostponed([], 'mutants:1', checkout)
  expect(schedule(parts, history, checkout)).toEqual([{ name: 'mutants:1', reason: 'touched' }])
})

test('the parts name only paths that exist, and every mutant once', () => {
  const parts = longParts()
  expect(parts.flatMap(({ paths }) => paths).filter((path) => !existsSync(path))).toEqual([])
  const ids = parts
    .filter((part) => groupOf(part) === 'mutants')
    .flatMap(({ command }) => command.at(-1)?.split(','))
  expect(ids.sort()).toEqual(MUTANTS.map(({ id }) => id).sort())
})

test('a checkout lists its changes, or says that it cannot', () => {
  const cwd = mkdtempSync(join(tmpdir(), 'keymesh-checkout-'))
  onTestFinished(() => rmSync(cwd, { recursive: true }))
  const changes = (base?: string) => openCheckout(cwd, base).changesSince()
  const commit = (file: string, date: string): void => {
    const env = { PATH: process.env.PATH, GIT_COMMITTER_DATE: `${date}T12:00:00Z` }
    const user = ['-c', 'user.name=test', '-c', 'user.email=test@example.com']
    writeFileSync(join(cwd, file), '')
    for (const args of [['init'], ['add', file], [...user, 'commit', '-m', file]])
      execFileSync('git', args, { cwd, env, stdio: 'pipe' })
  }
  expect(changes()).toBeUndefined()
  commit('a', '2020-01-01')
  expect(changes()).toBeUndefined()
  commit('b', '2020-01-05')
  commit('c', '2020-01-05')
  expect([changes(), changes('HEAD~'), changes('HEAD')]).toEqual([['b', 'c'], ['c'], []])
  expect(changes('0'.repeat(40))).toBeUndefined()
  for (const file of ['a', 'untracked']) writeFileSync(join(cwd, file), 'uncommitted')
  expect(changes('HEAD')).toEqual(['a', 'untracked'])
})
