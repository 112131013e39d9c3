/** The node cannot run on this data directory until the operator acts. */
export class UnusableData extends Error {
  override readonly name = 'UnusableData'
  /** Why the cluster refuses this node, if that is the cause. */
  readonly refusal: 'removed' | 'stale_disk' | undefined
  /** The message without its advice, if the key, the identity or a map is damaged. */
  readonly damage: string | undefined

  constructor(
    message: string,
    options: ErrorOptions & Partial<Pick<UnusableData, 'refusal' | 'damage'>> = {}
  ) {
    super(message, options)
    this.refusal = options.refusal
    this.damage = options.damage
  }
}
