/** Replays sequences of recordings, setting up the swarm that each one requires. */
import { createService } from './client.ts'
import { HISTORY } from './history.ts'
import type { Lab } from './lab.ts'
import { readRecordings } from './recordings.ts'
import { replay } from './replay.ts'
import type { Outcome } from './replay.ts'
import { SEQUENCES, isInSequence, recordingNumber } from './sequences.ts'

/** The command that configured the recorded swarm for the rest of the recording. */
const SETTINGS = '207-swarm-update'

/**
 * @yields the outcome of each command in the named sequences, or in all of them if `names` is empty
 */
export async function* play(lab: Lab, names: readonly string[]): AsyncGenerator<Outcome> {
  const recordings = readRecordings()
  for (const sequence of SEQUENCES) {
    if (names.length > 0 && !names.includes(sequence.name)) continue
    const isNew = await lab.ensure(sequence.nodes)
    const settings = recordings.find(({ name }) => name === SETTINGS)
    if (isNew && settings !== undefined) await replay(lab, settings)
    if (sequence.service !== undefined) await createService(lab.socketOf(''), sequence.service)
    for (const recording of recordings.filter(({ name }) => isInSequence(sequence, name))) {
      await HISTORY.get(recordingNumber(recording.name))?.(lab)
      yield await replay(lab, recording)
    }
  }
}
