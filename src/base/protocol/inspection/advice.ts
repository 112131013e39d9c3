import type { Advice } from './api.ts'

/** The reason, with a display name in place of the node's id. */
export const reasonOf = ({ reason, node }: Advice, nameOf: (node: string) => string): string =>
  node === undefined ? reason : reason.replace(node, () => nameOf(node))
