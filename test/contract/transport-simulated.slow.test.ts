import { simulatedFixture } from './simulated-fixture.ts'
import { transportContract } from './transport.contract.ts'

// Each seed orders simultaneous events differently.
for (const seed of ['contract 1', 'contract 2', 'contract 3']) {
  transportContract(`simulated network, seed ${seed}`, async () => simulatedFixture(seed))
}
