import { expect, test } from 'vitest'
import { listenerUrl } from '../../../../src/base/platform/listener-url.ts'

test.each([
  ['localhost', 'http://localhost:7400/'],
  ['::1', 'http://[::1]:7400/'],
  ['fe80::1%eth0', 'http://[fe80::1]:7400/']
])('the URL of a listener on %s is %s', (host, url) => {
  expect(listenerUrl('http', host, 7400).href).toBe(url)
})
