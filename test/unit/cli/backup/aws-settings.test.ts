import { hash } from 'node:crypto'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { expect, test } from 'vitest'
import { realClock, realTimers } from '../../../../src/base/platform/system.ts'
import { credentialsOf } from '../../../../src/cli/backup/archive/aws-credentials.ts'
import { readAwsSettings } from '../../../../src/cli/backup/archive/aws-settings.ts'
import { useAwsEnvironment } from '../../../support/aws-environment.ts'

// These functions only read settings, and send no request.

const PROCESS_KEYS = `"AccessKeyId":"'$$'","SecretAccessKey":"s","Expiration":"'$END'"`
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
[profile lost]
services = absent
[profile process]
credential_process = echo '{"Version":1,${PROCESS_KEYS}}'
[profile failing]
credential_process = sh -c "echo the vault is sealed >&2 && false" --password=hunter2
[profile hanging]
credential_process = echo $$ > "$PID_FILE" && exec sleep 20
`
const keysFile = (id: string): string =>
  `[default]\r\naws_access_key_id=${id}\r\naws_secret_access_key = ]#=\r\naws_session_token=c`

function useSettings(variables: Record<string, string> = {}) {
  const write = useAwsEnvironment(variables)
  write('config', CONFIG)
  write('credentials', keysFile('a'))
  return write
}

let nowMs = 0
const clock = { ...realClock, monotonic: () => nowMs }

const handle = () => Promise.reject(new Error('the handler was called'))

const openProvider = async (timers = realTimers) =>
  credentialsOf(await readAwsSettings(), { clock, timers }, { handle }).provider

const LOCAL = { AWS_PROFILE: 'local' }

test.each([
  [{}, { region: 'eu-west-1', forcePathStyle: false, maxAttempts: 6 }],
  [{ AWS_DEFAULT_REGION: 'us-west-2' }, { region: 'us-west-2' }],
  [LOCAL, { endpoint: 'http://s3.test:9000', forcePathStyle: false, region: 'us-east-1' }],
  [{ ...LOCAL, AWS_ENDPOINT_URL: 'http://127.0.0.1' }, { endpoint: 'http://127.0.0.1' }],
  [
    { AWS_ENDPOINT_URL: 'x', AWS_ENDPOINT_URL_S3: 'http://y.test/s3/' },
    { endpoint: 'http://y.test/s3/', forcePathStyle: true }
  ],
  [{ AWS_USE_FIPS_ENDPOINT: 'true' }, { useFipsEndpoint: true, useDualstackEndpoint: false }],
  [{ AWS_USE_DUALSTACK_ENDPOINT: 'True' }, { useFipsEndpoint: false, useDualstackEndpoint: true }]
])('%j gives the client %j', async (variables, client) => {
  useSettings(variables)
  expect((await readAwsSettings()).client).toMatchObject(client)
})

test('an endpoint can be ignored', async () => {
  useSettings({ ...LOCAL, AWS_IGNORE_CONFIGURED_ENDPOINT_URLS: 'true' })
  expect((await readAwsSettings()).client).not.toHaveProperty('endpoint')
})

test.each([
  [{ AWS_USE_FIPS_ENDPOINT: '1' }, 'must be true or false'],
  [{ AWS_MAX_ATTEMPTS: '0' }, 'must be a whole number above 0'],
  [{ AWS_ENDPOINT_URL: 'localhost:9000' }, 'must have the form'],
  [{ AWS_CA_BUNDLE: '/dev/null' }, 'has no certificate in PEM format'],
  [{ AWS_PROFILE: 'bare' }, 'has no [profile bare]'],
  [{ AWS_PROFILE: 'lost' }, 'has no [services absent]'],
  [{ AWS_ACCESS_KEY_ID: 'x' }, 'set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY']
])('%j is refused', async (variables, message) => {
  useSettings(variables)
  await expect(openProvider()).rejects.toThrow(message)
})

test('keys in the environment replace those of a profile, and its session token', async () => {
  useSettings({ AWS_PROFILE: 'default', AWS_ACCESS_KEY_ID: 'x', AWS_SECRET_ACCESS_KEY: 'y\n' })
  expect(await (await openProvider())()).toEqual({ accessKeyId: 'x', secretAccessKey: 'y' })
})

test('the keys of a profile are read again after a minute', async () => {
  const write = useSettings()
  const load = await openProvider()
  expect(await load()).toMatchObject({
    accessKeyId: 'a',
    secretAccessKey: ']#=',
    sessionToken: 'c'
  })
  write('credentials', keysFile('b'))
  expect((await load()).accessKeyId).toBe('a')
  nowMs += 60_000
  expect((await load()).accessKeyId).toBe('b')
})

test.each([
  ['in an hour', 60, 1],
  ['in a minute', 1, 2]
])(
  'keys of a process that expire %s are loaded again only if that is soon',
  async (_, minutes, runs) => {
    const END = new Date(Date.now() + minutes * 60_000).toISOString()
    useSettings({ END, AWS_PROFILE: 'process' })
    const load = await openProvider()
    const first = await load()
    nowMs += 60_000
    expect(new Set([first.accessKeyId, (await load()).accessKeyId]).size).toBe(runs)
  }
)

test('the error of a credential process is reported without its command', async () => {
  useSettings({ AWS_PROFILE: 'failing' })
  await expect((await openProvider())()).rejects.toThrow(
    /^the credential_process failed: the vault is sealed$/
  )
})

function isRunning(pid: number): boolean {
  try {
    return process.kill(pid, 0)
  } catch {
    return false
  }
}

test('a credential process is ended after a minute', async () => {
  const pidFile = useSettings({ AWS_PROFILE: 'hanging' })('pid', '')
  process.env.PID_FILE = pidFile
  const pid = () => Number(readFileSync(pidFile, 'utf8'))
  const minute = Promise.withResolvers<void>()
  const after: typeof realTimers.after = (_, run) => {
    void minute.promise.then(run)
    return () => {}
  }
  const loading = (await openProvider({ ...realTimers, after }))()
  await expect.poll(pid, { timeout: 30_000 }).toBeGreaterThan(0)
  minute.resolve()
  await expect(loading).rejects.toThrow('no AWS credentials have arrived within 60 s')
  await expect.poll(() => isRunning(pid()), { timeout: 10_000 }).toBe(false)
})

test('SSO sends its requests through the handler that has the time limits', async () => {
  const write = useAwsEnvironment({ AWS_ENDPOINT_URL: 'http://127.0.0.1:1', AWS_MAX_ATTEMPTS: '1' })
  const account = 'sso_region = eu-west-1\nsso_account_id = 1\nsso_role_name = backup'
  const home = dirname(write('config', `[default]\nsso_start_url = start\n${account}`))
  const cache = join(home, '.aws/sso/cache')
  mkdirSync(cache, { recursive: true })
  const token = { accessToken: 'token', expiresAt: '2999-01-01T00:00:00Z' }
  writeFileSync(join(cache, `${hash('sha1', 'start')}.json`), JSON.stringify(token))
  process.env.HOME = home
  await expect((await openProvider())()).rejects.toThrow('the handler was called')
})
