import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, test } from 'vitest'
import { credentialsOf } from '../../../../src/cli/backup/archive/aws-credentials.ts'
import { endpointOf } from '../../../../src/cli/backup/archive/s3-endpoint.ts'

// These functions only read settings, and send no request.

const CONFIG = `# a comment
[default]
region = eu-west-1 ; another
[profile local]
services = own
s3 =
  addressing_style = virtual
endpoint_url = http://all.test
[services own]
s3 =
  endpoint_url = http://s3.test:9000
[bare]
endpoint_url = http://bare.test
[profile role];a third
role_arn = arn
[profile process]
credential_process = echo '{"AccessKeyId":"'$$'","SecretAccessKey":"s","Expiration":"'$END'"}'
`
const KEYS =
  '[default]\r\naws_access_key_id=a\r\nAWS_SECRET_ACCESS_KEY = ]#=\r\naws_session_token=c'

const HOME = mkdtempSync(join(tmpdir(), 'keymesh-aws-'))
mkdirSync(join(HOME, '.aws'))
writeFileSync(join(HOME, '.aws/config'), CONFIG)
writeFileSync(join(HOME, '.aws/credentials'), KEYS)
afterAll(() => rmSync(HOME, { recursive: true }))

test.each([
  ['b', {}, 'https://b.s3.eu-west-1.amazonaws.com/'],
  ['a.b', { AWS_REGION: 'us-west-2' }, 'https://s3.us-west-2.amazonaws.com/a.b'],
  ['b', { AWS_PROFILE: 'local' }, 'http://b.s3.test:9000/'],
  ['b', { AWS_PROFILE: 'local', AWS_ENDPOINT_URL: 'http://127.0.0.1' }, 'http://127.0.0.1/b'],
  ['b', { AWS_ENDPOINT_URL: 'x', AWS_ENDPOINT_URL_S3: 'http://y.test/s3/' }, 'http://y.test/s3/b']
])('the URL of the bucket %s with %j', (bucket, settings, url) => {
  expect(endpointOf(bucket, { HOME, ...settings }).url.href).toBe(url)
})

const FIPS = { AWS_USE_FIPS_ENDPOINT: 'true' }
const DUAL_STACK = { AWS_USE_DUALSTACK_ENDPOINT: 'True' }

test.each([
  [FIPS, 's3-fips'],
  [DUAL_STACK, 's3.dualstack'],
  [{ ...FIPS, ...DUAL_STACK }, 's3-fips.dualstack'],
  [{ AWS_USE_FIPS_ENDPOINT: 'false' }, 's3'],
  [{ AWS_PROFILE: 'local', AWS_IGNORE_CONFIGURED_ENDPOINT_URLS: 'true' }, 's3']
])('%j selects the endpoint %s', (settings, service) => {
  const { url } = endpointOf('b', { HOME, AWS_REGION: 'us-east-2', ...settings })
  expect(url.host).toBe(`b.${service}.us-east-2.amazonaws.com`)
})

test.each([
  [{ ...FIPS, AWS_PROFILE: 'local' }, 'use_fips_endpoint cannot be combined'],
  [{ ...DUAL_STACK, AWS_PROFILE: 'local' }, 'use_dualstack_endpoint cannot be combined'],
  [{ ...FIPS, AWS_REGION: 'cn-north-1' }, 'has no FIPS endpoint'],
  [{ AWS_USE_FIPS_ENDPOINT: '1' }, 'must be true or false'],
  [{ AWS_CA_BUNDLE: '~/.aws/config' }, 'config has no certificate in PEM format'],
  [{ AWS_PROFILE: 'bare' }, 'must be [profile bare]']
])('%j selects no endpoint', (settings, message) => {
  expect(() => endpointOf('b', { HOME, ...settings })).toThrow(message)
})

test('keys in the environment replace those of the profile, and its session token', async () => {
  expect(await credentialsOf({ HOME })()).toEqual({ keyId: 'a', secret: ']#=', sessionToken: 'c' })
  const keys = { AWS_ACCESS_KEY_ID: 'x', AWS_SECRET_ACCESS_KEY: 'y' }
  expect(await credentialsOf({ HOME, ...keys })()).toEqual({ keyId: 'x', secret: 'y' })
})

test.each([
  ['2001-01-01', 2],
  ['2999-01-01', 1]
])('keys that expire on %s are loaded %i times', async (END, runs) => {
  const load = credentialsOf({ HOME, END, AWS_PROFILE: 'process' })
  expect(new Set([(await load()).keyId, (await load()).keyId]).size).toBe(runs)
})

test.each([
  [{ AWS_PROFILE: 'typo' }, 'the AWS profile "typo" is not in'],
  [{ AWS_PROFILE: 'role' }, 'role_arn in the AWS profile "role" is not supported'],
  [{ AWS_PROFILE: 'local' }, 'there are no AWS credentials'],
  [{ AWS_ACCESS_KEY_ID: 'x' }, 'the environment gives no AWS_SECRET_ACCESS_KEY']
])('%j is refused', async (settings, message) => {
  await expect(credentialsOf({ HOME, ...settings })()).rejects.toThrow(message)
})

const PLAIN = '# keys\n[default]\naws_access_key_id = a\naws_secret_access_key = b\n'

test.each([
  ['a byte order mark', `\uFEFF${PLAIN}`],
  ['UTF-16', Buffer.from(`\uFEFF${PLAIN}`, 'utf16le')],
  ['Latin-1', Buffer.from(`# clé\n${PLAIN}`, 'latin1')],
  ['carriage returns', PLAIN.replaceAll('\n', '\r')],
  ['quotes', PLAIN.replace(/= (.)/g, '= "$1"')]
])('a file with %s has the same keys', async (name, contents) => {
  writeFileSync(join(HOME, name), contents)
  const load = credentialsOf({ HOME, AWS_SHARED_CREDENTIALS_FILE: `~/${name}` })
  expect(await load()).toEqual({ keyId: 'a', secret: 'b' })
})
