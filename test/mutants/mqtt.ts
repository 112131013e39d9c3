import type { Edit, Mutant } from './mutant.ts'

const BROKERS = 'test/simulation/mqtt/brokers.slow.test.ts'
const ACKNOWLEDGEMENTS = 'test/simulation/mqtt/acknowledgements.long.test.ts'
const PROTOCOL = 'test/simulation/mqtt/protocol.slow.test.ts'

function mutant(id: string, description: string, edit: Edit, detectedBy = BROKERS): Mutant {
  return { id, description, detectedBy, edits: [edit] }
}

export const MQTT_MUTANTS: readonly Mutant[] = [
  mutant('M640', 'an MQTT message overtakes one that is still being stored', {
    file: 'src/layers/aedes/publish-order.ts',
    from: 'this.#storing.add(hold)',
    to: ''
  }),
  mutant('M641', 'a broker matches topics against outdated subscriptions', {
    file: 'src/layers/aedes/subscriptions.ts',
    from: 'while (this.#revision < latest)',
    to: 'while (latest < 0)'
  }),
  mutant('M642', 'a replaced MQTT connection still changes its session', {
    file: 'src/layers/aedes/session-writer.ts',
    from: 'this.#fences.set(client, { key, value })',
    to: ''
  }),
  mutant('M643', 'a broker skips the messages that its watch has missed', {
    file: 'src/layers/aedes/message-log.ts',
    from: 'else await this.#receive(batch)',
    to: ''
  }),
  mutant('M644', 'a broker sends a message from the emitter that it has sent from the queue', {
    file: 'src/layers/aedes/deliveries.ts',
    from: '!this.#byName.has(name) && ',
    to: ''
  }),
  mutant(
    'M645',
    'an MQTT client gets a message before CONNACK',
    {
      file: 'src/layers/aedes/subscribers.ts',
      from: 'connackSent !== false',
      to: 'connackSent !== null'
    },
    PROTOCOL
  ),
  mutant(
    'M646',
    'a subscription with QoS 0 takes a queued message',
    {
      file: 'src/layers/aedes/subscribers.ts',
      from: 'rankOf(a) - rankOf(b)',
      to: 'rankOf(b) - rankOf(a)'
    },
    PROTOCOL
  ),
  mutant(
    'M647',
    'a late announcement closes a newer connection',
    { file: 'src/layers/aedes/announcements.ts', from: 'own > revision', to: 'own < 0' },
    PROTOCOL
  ),
  mutant(
    'M648',
    'a replaced retained message follows its successor',
    { file: 'src/layers/aedes/retained.ts', from: 'if (retain) replaced.add(topic)', to: '' },
    PROTOCOL
  ),
  mutant(
    'M649',
    'a refused subscription is stored',
    { file: 'src/layers/aedes/grants.ts', from: 'answer.grants', to: 'wanted' },
    PROTOCOL
  ),
  mutant(
    'M7840',
    'aedes 2 deletes the receipt of a queued QoS 2 message',
    { file: 'src/layers/aedes/publications.ts', from: 'done(error, true)', to: 'done(error)' },
    ACKNOWLEDGEMENTS
  ),
  mutant(
    'M7841',
    'aedes 2 replaces a rewritten filter at a reconnect',
    {
      file: 'src/layers/aedes/grants.ts',
      from: 'client && this.#reviews.has(client)',
      to: 'client && false'
    },
    PROTOCOL
  ),
  mutant(
    'M7842',
    'a stand-in for a rewritten filter raises the QoS of a message',
    { file: 'src/layers/aedes/connection-grants.ts', from: '? -1 : 2', to: '? 2 : 2' },
    PROTOCOL
  )
]
