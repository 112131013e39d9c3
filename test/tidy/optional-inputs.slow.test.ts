import { expect, test } from 'vitest'
import { optionalInputs } from './optional-inputs.ts'

/** Undefined would silently drop a condition or widen the call, so it is rejected. */
const CONDITIONS = {
  'client/api/api.ts': ['by', 'fence', 'if', 'ifRevision', 'limit', 'max', 'min', 'within'],
  'client/api/changes-api.ts': ['until'],
  'client/api/key-api.ts': ['end', 'prefix', 'start'],
  'client/api/snapshot-api.ts': ['at'],
  'client/api/watch-api.ts': ['from'],
  'layers/files/api.ts': ['ifMatch', 'ifNoneMatch'],
  'layers/queue/api.ts': ['key']
}

/** No options, but objects that the package or aedes creates, and that programs pass back. */
const RECORDS = /^(base\/|layers\/tables\/(errors\.ts|api\.ts types))/
const PACKET = 'brokerCounter brokerId clientId cmd dup payload qos retain topic'.split(' ')

test('each option of each entry point accepts undefined, unless it is a condition', () => {
  const inputs = optionalInputs()
  expect(inputs).toContainEqual({ name: 'node/options.ts zone', acceptsUndefined: true })
  const strict = inputs.filter(
    ({ name, acceptsUndefined }) => !acceptsUndefined && !RECORDS.test(name)
  )
  const expected = Object.entries({ ...CONDITIONS, 'layers/aedes/api.ts': PACKET }).flatMap(
    ([file, names]) => names.map((name) => `${file} ${name}`)
  )
  expect([...new Set(strict.map(({ name }) => name))].sort()).toEqual(expected.sort())
}, 60_000)
