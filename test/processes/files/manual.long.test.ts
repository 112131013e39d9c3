import { expect, test } from 'vitest'
import { freePorts } from '../../../cluster/ports.ts'
import { type Example, parseExamples, readManual } from '../../docs/examples.ts'
import { READY_MS_MAX } from '../../support/processes/harness.ts'
import { Terminal } from '../docs/terminal.ts'
import { AWS_ISOLATION } from './s3-node.ts'

test('the S3 examples of the manual work', async () => {
  const [p2p, s3] = await freePorts(2)
  const examples = readManual().flatMap(parseExamples)
  const scenario = (name: string) => examples.find(({ info }) => info.endsWith(name)) as Example
  const flags = `--bootstrap --partitions 4 --http off --listen 127.0.0.1:${p2p}`
  await using terminal = new Terminal(
    { ':9000': `:${s3}`, '--bootstrap': flags },
    { ...AWS_ISOLATION, KEYMESH_TIMEOUT: '30s', KEYMESH_WARM_UP: 'off' }
  )
  await terminal.runExample(scenario('long=s3-node'))
  await expect.poll(() => terminal.output, { timeout: READY_MS_MAX }).toMatch(/^ready: /m)
  await terminal.run(`export KEYMESH_SEED=127.0.0.1:${p2p}`)
  await terminal.runExample(scenario('long=s3-clients'))
})
