import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { type BuildOptions, build } from 'esbuild'
import type { Consumer } from '../consumer.ts'

/** The source of runtime-program.ts, whose imports are not resolved yet. */
export const PROGRAM = readFileSync(join(import.meta.dirname, 'runtime-program.ts'), 'utf8')

/** Bundles `source` with the installed package, as a user's build does. */
export async function bundle(
  consumer: Consumer,
  source: string,
  options: BuildOptions = {}
): Promise<string> {
  const { outputFiles } = await build({
    stdin: { contents: source, loader: 'ts', resolveDir: consumer.directory },
    bundle: true,
    format: 'esm',
    target: 'es2023',
    logLevel: 'silent',
    ...options,
    write: false
  })
  return outputFiles[0]?.text ?? ''
}
