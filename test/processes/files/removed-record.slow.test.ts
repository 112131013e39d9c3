import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { changePolicy } from '../../../src/client/auth/administration.ts'
import { connect } from '../../../src/client/connect.ts'
import { AccessKeys } from '../../../src/interfaces/s3/access-keys.ts'
import { startNode } from '../../../src/node/start-node.ts'
import { temporaryDirectory } from '../../support/storage/layouts.ts'
import { fails, s3Client } from './s3-node.ts'

test('a node refuses an access key that the policy lists, although its record exists', async () => {
  const s3MasterKey = new Uint8Array(32).fill(1)
  const addresses = { listen: '127.0.0.1:0', http: '127.0.0.1:0', s3: '127.0.0.1:0' }
  const data = join(temporaryDirectory(), 'node')
  const node = await startNode({ data, ...addresses, s3MasterKey, bootstrap: true, partitions: 2 })
  onTestFinished(() => node.stop())
  await node.ready
  await using kv = await connect({ seeds: String(node.urls.http).replace('http', 'ws') })
  const owner = { user: null, prefix: 'files/' }
  const { id, secret } = await new AccessKeys(kv, () => []).add([s3MasterKey], owner)
  const s3 = s3Client(String(node.urls.s3), { accessKeyId: id, secretAccessKey: secret })
  await s3.listBuckets()
  await changePolicy(node.server, { type: 's3 remove-key', id }, 60_000)
  await expect.poll(() => node.server.access.policy.removedKeys).toEqual([id])
  await fails(s3.listBuckets(), 'InvalidAccessKeyId')
})
