import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect, test } from 'vitest'
import { countLost } from '../../../cluster/readback.ts'

test('countLost retries after 429 and counts missing and wrong values', async () => {
  const known = new Map([
    ['/v1/kv/a', 'one'],
    ['/v1/kv/b', 'two']
  ])
  const requestedPaths = new Set<string>()
  const server = createServer(({ url = '' }, response) => {
    const path = url.replace(/\?.*/, '')
    const value = known.get(path)
    response.statusCode = requestedPaths.has(path) ? (value === undefined ? 404 : 200) : 429
    requestedPaths.add(path)
    response.end(value ?? '')
  })
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  const records = [
    { key: 'a', value: 'one' },
    { key: 'b', value: 'other' },
    { key: 'c', value: 'three' }
  ]
  let read = 0
  expect(await countLost(`http://127.0.0.1:${port}`, records, () => read++)).toBe(2)
  expect(read).toBe(3)
  server.close()
})
