import { existsSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join, resolve } from 'node:path'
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
  // A package can import itself by name, which works wherever a build keeps its entry points.
  const { resolve: locate } = createRequire(resolve(checkout, 'package.json'))
  const load = (name: string) => import(pathToFileURL(locate(name)).href)
  const names = ['keymesh', 'keymesh/files', 'keymesh/tables']
  const [client, files, tables] = await Promise.all(names.map(load))
  return { program: join(checkout, 'bin', 'keymesh.js'), client, files, tables }
}
