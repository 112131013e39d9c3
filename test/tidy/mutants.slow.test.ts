import { existsSync } from 'node:fs'
import { parse } from '@babel/parser'
import { expect, test } from 'vitest'
import { MUTANTS } from '../mutants/all.ts'
import { applyMutant } from '../mutants/apply.ts'

// A mutant whose text is missing from the source would test nothing, so each one is applied in
// memory.

/** Each mutant has to follow every change of its source, so their number is limited. */
const MUTANTS_MAX = 210

const root = process.cwd()

test('every mutant still applies, and yields valid TypeScript', () => {
  const outdated = MUTANTS.flatMap((mutant) => {
    try {
      for (const text of applyMutant(root, mutant).values())
        parse(text, { sourceType: 'module', plugins: ['typescript'] })
      return []
    } catch (error) {
      return `${mutant.id}: ${error}`
    }
  })
  expect(outdated).toEqual([])
})

test('every test file that a mutant names exists', () => {
  const files = new Set(MUTANTS.flatMap(({ detectedBy }) => detectedBy ?? []))
  expect([...files].filter((file) => !existsSync(file))).toEqual([])
})

test('the mutants are few, and their ids are unique', () => {
  expect(MUTANTS.length).toBeLessThanOrEqual(MUTANTS_MAX)
  expect(new Set(MUTANTS.map(({ id }) => id)).size).toBe(MUTANTS.length)
})

test('an outdated mutant is reported', () => {
  const edit = { file: 'package.json', from: '"name": "keymesh"', to: '"name": "other"' }
  const mutant = { id: 'M0', description: 'nothing', edits: [edit] }
  expect(applyMutant(root, mutant).get('package.json')).toContain('"other"')
  const gone = { ...mutant, edits: [{ ...edit, from: 'text that is not in the file' }] }
  expect(() => applyMutant(root, gone)).toThrow('0 times')
  const often = { ...mutant, edits: [{ ...edit, from: 'node' }] }
  expect(() => applyMutant(root, often)).toThrow('times, not once')
  const same = { ...mutant, edits: [{ ...edit, to: edit.from }] }
  expect(() => applyMutant(root, same)).toThrow('changes nothing')
})
