import { createRequire } from 'node:module'
import process from 'node:process'
import { after, test } from 'node:test'
import { connect } from 'keymesh'
import { type EmitterOptions, emitter, persistence } from 'keymesh/aedes'

// Runs the suite of mqemitter or aedes-persistence against the built package. Both need node:test.

const [suite = '', seeds = ''] = process.argv.slice(2)
const kv = await connect({ seeds, timeout: 60_000 })
let stores = 0
const newPrefix = (): string => `${suite}/${stores++}/`

after(() => kv.close())
createRequire(import.meta.url)(suite)({
  test,
  testAsync: true,
  builder: (options: EmitterOptions) => emitter(kv, { ...options, prefix: newPrefix() }),
  persistence: () => persistence(kv, { prefix: newPrefix() })
})
