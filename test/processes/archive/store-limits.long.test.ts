import { once } from 'node:events'
import type { FileHandle } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect, onTestFinished, test } from 'vitest'
import { DirectoryStore } from '../../../src/cli/backup/archive/directory-store.ts'
import { SILENCE_MS_MAX } from '../../../src/cli/backup/archive/s3-client.ts'
import { openS3Store } from '../../../src/cli/backup/archive/s3-store.ts'
import { sourceOf } from '../../../src/cli/data-files/input-files.ts'
import { type Produce, StoreError } from '../../../src/layers/archive/store.ts'
import { useAwsEnvironment } from '../../support/aws-environment.ts'

const produce: Produce = (write) => write(new Uint8Array(4 * 1024 * 1024))

test('an upload outlasts a slow link that buffers it', {
  timeout: 3 * SILENCE_MS_MAX
}, async () => {
  const server = createServer((request, response) => {
    request.resume().on('end', () => setTimeout(() => response.end(), SILENCE_MS_MAX + 2_000))
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => server.close().closeAllConnections())
  useAwsEnvironment({
    AWS_ENDPOINT_URL: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    AWS_ACCESS_KEY_ID: 'id',
    AWS_SECRET_ACCESS_KEY: 'secret',
    AWS_MAX_ATTEMPTS: '1'
  })
  const store = await openS3Store('s3://bucket')
  expect(await store.create('full/a', produce)).toBe(true)
})

test('a directory that cannot be created is an error of the user', async () => {
  const store = new DirectoryStore(`${import.meta.filename}/archive`)
  const creating = expect(store.create('full/a', produce)).rejects
  await creating.toThrow(StoreError)
  await creating.toMatchObject({ code: 'invalid_argument' })
})

test.each([
  ['EIO', 'InvalidBackup'],
  ['ETIMEDOUT', 'DiskFault']
])('a read that fails with %s is reported as %s', async (code, name) => {
  const read: FileHandle['read'] = () => Promise.reject(Object.assign(new Error(code), { code }))
  await expect(sourceOf('file', { read } as FileHandle).read(0, 1)).rejects.toMatchObject({ name })
})
