import { libp2pFixture } from '../support/transport/libp2p-fixture.ts'
import { transportContract } from './transport.contract.ts'

transportContract('libp2p on loopback', libp2pFixture)
