import { expect, test } from 'vitest'
import { parseHost, possibleBuckets } from '../../../../src/interfaces/s3/host.ts'

const DOMAINS = ['example.test', 's3.example.test', 's3.localhost']

test.each([
  ['photos.s3.example.test:9000', 'photos'],
  ['My.Photos.S3.example.test.', 'my.photos'],
  ['photos.example.test', 'photos'],
  ['photos.s3.localhost', 'photos'],
  ['photos.localhost:9000', 'photos']
])('the host %s selects the bucket %s', (header, bucket) => {
  expect(parseHost(header, DOMAINS)).toEqual({ style: 'virtual-hosted', bucket })
})

test.each(['s3.example.test:9000', 's3.localhost', 'localhost', '127.0.0.1:9000', '[::1]:9000'])(
  'the host %s selects no bucket',
  (header) => expect(parseHost(header, DOMAINS)).toEqual({ style: 'path' })
)

test.each(['keymesh.default.svc:9000', 'files.prod.svc.cluster.local'])(
  'the Kubernetes service %s selects no bucket',
  (header) => expect(parseHost(header, DOMAINS)).toEqual({ style: 'path' })
)

test('any leading labels of an unknown host may be a bucket', () => {
  const name = 'my.photos.notexample.test'
  expect(parseHost(`${name}:9000`, DOMAINS)).toEqual({ style: 'unknown', name })
  expect(possibleBuckets(name)).toEqual(['my.photos', 'my.photos.notexample'])
})
