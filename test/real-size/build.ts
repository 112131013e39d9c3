import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { UserError } from '../../cluster/arguments.ts'
import type * as Client from '../../src/client/index.ts'
import type * as Files from '../../src/layers/files/index.ts'
import type * as Tables from '../../src/layers/tables/index.ts'

/** The command and the libraries under test. */
export interface Build {
  /** The path of `bin/keymesh.js`. */
  readonly program: string
  readonly client: typeof Client
  readonly files: typeof Files
  readonly tables: typeof Tables
}

export async function loadBuild(checkout: string): Promise<Build> {
  if (!existsSync(join(checkout, 'dist'))) {
    throw new UserError(`${checkout} has no build; run \`npm run build\` there`)
  }
  const load = (name: string) =>
    import(pathToFileURL(join(checkout, 'dist', name, 'index.js')).href)
  const [client, files, tables] = await Promise.all(['client', 'files', 'tables'].map(load))
  return { program: join(checkout, 'bin', 'keymesh.js'), client, files, tables }
}
