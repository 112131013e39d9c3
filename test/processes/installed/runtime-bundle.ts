import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { gzipSync } from 'node:zlib'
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

/** The modules and compressed bytes that a page loads at its start, without dynamic imports. */
export async function pageOf(consumer: Consumer, source: string) {
  const { outputFiles, metafile } = await build({
    stdin: { contents: source, loader: 'ts', resolveDir: consumer.directory },
    absWorkingDir: consumer.directory,
    outdir: 'page',
    bundle: true,
    external: ['react'],
    splitting: true,
    minify: true,
    format: 'esm',
    target: 'es2023',
    metafile: true,
    write: false
  })
  const names = new Set(['page/stdin.js'])
  for (const name of names) {
    for (const { path, kind } of metafile.outputs[name]?.imports ?? [])
      if (kind === 'import-statement') names.add(path)
  }
  const files = outputFiles.filter(({ path }) => [...names].some((name) => path.endsWith(name)))
  const modules = [...names]
    .flatMap((name) => Object.entries(metafile.outputs[name]?.inputs ?? {}))
    .filter(([, { bytesInOutput }]) => bytesInOutput > 0)
    .map(([path]) => path.replace('node_modules/keymesh/dist/browser/', ''))
  return { modules, bytes: files.reduce((sum, { contents }) => sum + gzipSync(contents).length, 0) }
}
