import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { compile, generate } from '../../../src/interfaces/redis/lua/compiler.ts'
import { parse } from '../../../src/interfaces/redis/lua/parser.ts'
import { RUNTIME } from '../../../src/interfaces/redis/lua/runtime.ts'
import { first, LuaError } from '../../../src/interfaces/redis/lua/values.ts'
import { scaled } from '../../scale.ts'
import { randomProgram } from '../../support/redis/lua-programs.ts'
import { fuzz } from '../fuzz.ts'
import { GLOBALS } from './globals.ts'
import { interpret } from './interpreter.ts'

const programs = fc.noShrink(fc.noBias(fc.nat())).map((seed) => randomProgram(String(seed)))

const TEMPLATE_WORDS = new Set([
  ...Object.keys(RUNTIME),
  ...'let if else for break return try finally true false undefined'.split(' '),
  ...'constants globals varargs held local object key value enter leave charge line'.split(' '),
  ...'counter limit step iterator state control'.split(' ')
])

test('compiled programs compute what the interpreter computes', async () => {
  const property = fc.property(programs, (source) => {
    const expected = first(interpret(parse(source, 'fuzz'), GLOBALS)())
    expect(first(compile(source, 'fuzz', GLOBALS)())).toBe(expected)
  })
  await fuzz(scaled(20, 400), property)
})

test('a changed program is refused, or compiles to code without any of its text', async () => {
  const insertions = fc.oneof(fc.constant(''), fc.string({ maxLength: 3 }))
  const property = fc.property(programs, fc.noBias(fc.nat()), insertions, (valid, offset, text) => {
    const at = offset % valid.length
    const source = valid.slice(0, at) + text + valid.slice(at + (offset % 3))
    try {
      compile(source, 'fuzz', GLOBALS)
    } catch (error) {
      return void expect(error).toBeInstanceOf(LuaError)
    }
    const { code } = generate(parse(source, 'fuzz'))
    expect(code).toMatch(/^[\w\s()[\]{},.;:=<>!?+]*$/)
    expect(code.match(/[a-z_]+/gi)?.filter((word) => !TEMPLATE_WORDS.has(word))).toEqual([])
  })
  await fuzz(scaled(20, 400), property)
})
