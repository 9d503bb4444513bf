/** Replays sequences of recordings, setting up the swarm that each one requires. */
import { createService } from './client.ts'
import { SETUP_STEPS } from './setup-steps.ts'
import type { ReplayCluster } from './replay-cluster.ts'
import { readRecordings } from './recordings.ts'
import { replay, type Outcome } from './replay.ts'
import { SEQUENCES, isInSequence, recordingNumber } from './sequences.ts'

/** The recorded `swarm update` whose settings all later recordings rely on. */
const SETUP_RECORDING = '207-swarm-update'

/**
 * @yields the outcome of each command in the named sequences, or in all of them if `names` is empty
 */
export async function* replaySequences(
  cluster: ReplayCluster,
  names: readonly string[],
): AsyncGenerator<Outcome> {
  const recordings = readRecordings()
  for (const sequence of SEQUENCES) {
    if (names.length > 0 && !names.includes(sequence.name)) continue
    const isNew = await cluster.ensureNodes(sequence.nodes)
    const setup = recordings.find(({ name }) => name === SETUP_RECORDING)
    if (isNew && setup !== undefined) await replay(cluster, setup)
    if (sequence.service !== undefined) await createService(cluster.socketOf(''), sequence.service)
    for (const recording of recordings.filter(({ name }) => isInSequence(sequence, name))) {
      await SETUP_STEPS.get(recordingNumber(recording.name))?.(cluster)
      yield await replay(cluster, recording)
    }
  }
}
