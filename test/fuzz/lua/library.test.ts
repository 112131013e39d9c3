import * as fc from 'fast-check'
import { test } from 'vitest'
import { ReplyError } from '../../../src/client/redis/reply.ts'
import { scaled } from '../../scale.ts'
import { scriptRunner } from '../../support/redis/script-runner.ts'
import { fuzz } from '../fuzz.ts'

const LIST_FUNCTIONS = `
  local names = {}
  for library, members in pairs(_G) do
    for name, value in pairs(type(members) == 'table' and members or {}) do
      if type(value) == 'function' then table.insert(names, library .. '.' .. name) end
    end
  end
  return names`

const VALUES = [
  ...'nil true 0 -0 1 -1 2 0.5 1e-320 1e308 -1e308 2^63 1/0 0/0 cjson.null pcall _G'.split(' '),
  ...'{} {1,nil,{}} {[0.5]=type} {[1e300]=1} {err=1} {double=0/0} {map={{}}}'.split(' '),
  ...' % %d %x %.99g %99.99f %.99e %c%q [ (() i0 i32d bc0 !0 \\255 \\223\\255 "\\\\u'
    .split(' ')
    .map((text) => `'${text}'`)
]

test('no arguments make a library function throw a JavaScript error', async () => {
  let ms = 0
  const run = scriptRunner(
    () => (ms += 50),
    () => ({ cpuMs: ms, heapBytes: 0, heapBytesMax: 0 })
  )
  const names = fc.constantFrom(...(run('eval', LIST_FUNCTIONS, '0') as string[]))
  const property = fc.property(
    names,
    fc.array(fc.constantFrom(...VALUES), { maxLength: 4 }),
    (name, args) => {
      try {
        run('eval', `return {${name}(${args})}`, '0')
      } catch (error) {
        if (!(error instanceof ReplyError)) throw error
      }
    }
  )
  await fuzz(scaled(500, 20_000), property)
})
