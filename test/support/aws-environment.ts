import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { onTestFinished } from 'vitest'

/**
 * Replaces all AWS settings of this process until the test ends, because the SDK reads them there.
 * Returns a function that writes a file of this test, such as `config` or `credentials`.
 */
export function useAwsEnvironment(variables: Readonly<Record<string, string>>) {
  const directory = mkdtempSync(join(tmpdir(), 'keymesh-aws-'))
  const before = { ...process.env }
  onTestFinished(() => {
    for (const name of Object.keys(process.env)) if (!(name in before)) delete process.env[name]
    Object.assign(process.env, before)
    rmSync(directory, { recursive: true })
  })
  for (const name of Object.keys(process.env)) if (/^AWS_/.test(name)) delete process.env[name]
  Object.assign(process.env, {
    AWS_CONFIG_FILE: join(directory, 'config'),
    AWS_SHARED_CREDENTIALS_FILE: join(directory, 'credentials'),
    ...variables,
    AWS_EC2_METADATA_DISABLED: 'true'
  })
  return (name: string, contents: string): string => {
    writeFileSync(join(directory, name), contents)
    return join(directory, name)
  }
}
