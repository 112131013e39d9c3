import { execFile } from 'node:child_process'
import {
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync
} from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join, resolve } from 'node:path'
import process from 'node:process'
import { promisify } from 'node:util'

const run = promisify(execFile)
const ROOT = resolve(import.meta.dirname, '../..')
const COMPILER_OPTIONS: Readonly<Record<string, unknown>> = {
  target: 'ES2022',
  module: 'NodeNext',
  lib: ['ES2022', 'ESNext.Disposable'],
  types: ['node'],
  strict: true,
  exactOptionalPropertyTypes: true,
  skipLibCheck: false,
  outDir: 'out'
}

/** A temporary project in which the packed package is installed. */
export class Consumer implements Disposable {
  readonly directory = mkdtempSync(join(tmpdir(), 'keymesh-consumer-'))
  #tarball = ''

  /**
   * Packs and extracts the package. Its dependencies are symlinks into this checkout. Other
   * packages, such as those that it bundles, are present only with `allPackages`.
   */
  async install({ allPackages = false } = {}): Promise<this> {
    // Skip the scripts: a build would empty `dist`, which other tests are using.
    const args = [
      'pack',
      '--ignore-scripts',
      '--offline',
      '--silent',
      '--pack-destination',
      this.directory
    ]
    const { stdout } = await run('npm', args, { cwd: ROOT })
    this.#tarball = join(this.directory, stdout.trim())
    const modules = join(this.directory, 'node_modules')
    mkdirSync(modules)
    const manifest = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8'))
    const dependencies = { ...manifest.dependencies, ...manifest.optionalDependencies }
    const needed = [...Object.keys(dependencies), '@types']
    for (const name of allPackages ? readdirSync(join(ROOT, 'node_modules')) : needed) {
      mkdirSync(dirname(join(modules, name)), { recursive: true })
      symlinkSync(join(ROOT, 'node_modules', name), join(modules, name))
    }
    await this.#tool('tar', ['-xzf', this.#tarball, '-C', modules])
    await this.#tool('mv', [join(modules, 'package'), join(modules, 'keymesh')])
    writeFileSync(join(this.directory, 'package.json'), '{ "type": "module" }')
    return this
  }

  get tarball(): string {
    return this.#tarball
  }

  /** The directory of the installed package. */
  get installed(): string {
    return join(this.directory, 'node_modules', 'keymesh')
  }

  /** Compiles `source` and type-checks the package's declarations. */
  async compile(name: string, source: string, compilerOptions = COMPILER_OPTIONS): Promise<void> {
    writeFileSync(join(this.directory, `${name}.ts`), source)
    const settings = { compilerOptions, files: [`${name}.ts`] }
    writeFileSync(join(this.directory, 'tsconfig.json'), JSON.stringify(settings))
    await this.#tool('tsc', ['-p', '.'])
  }

  /** Runs a compiled program and returns its output. Rejects unless it exits with 0 in time. */
  async start(name: string, args: readonly string[], timeoutMs = 30_000): Promise<string> {
    return await this.run(join('out', `${name}.js`), args, timeoutMs)
  }

  /** Like `start`, for a JavaScript file. */
  async run(file: string, args: readonly string[], timeoutMs = 30_000): Promise<string> {
    const argv = [join(this.directory, file), ...args]
    const { stdout } = await run(process.execPath, argv, { timeout: timeoutMs })
    return stdout
  }

  /** Runs a development tool in the project. A rejection includes the tool's output. */
  async check(tool: string, args: readonly string[]): Promise<string> {
    return await this.#tool(tool, args)
  }

  [Symbol.dispose](): void {
    rmSync(this.directory, { recursive: true, force: true })
  }

  async #tool(tool: string, args: readonly string[]): Promise<string> {
    const bin = join(ROOT, 'node_modules', '.bin')
    const env = { ...process.env, PATH: `${bin}:${process.env.PATH}` }
    try {
      return (await run(tool, args, { cwd: this.directory, env })).stdout
    } catch (error) {
      const { stdout = '', stderr = '' } = error as { stdout?: string; stderr?: string }
      throw new Error(`${tool} ${args.join(' ')}: ${stdout}${stderr}`, { cause: error })
    }
  }
}
