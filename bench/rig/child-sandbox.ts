import { Sandbox } from '../../cluster/sandbox.ts'

/** A sandbox with its own directory. When its parent ends, its processes get SIGKILL. */
export function childSandbox(parent: Sandbox): Sandbox {
  const child = new Sandbox(parent.directory)
  parent.add({ kill: () => child.disposeSync(), exited: () => child[Symbol.asyncDispose]() })
  return child
}
