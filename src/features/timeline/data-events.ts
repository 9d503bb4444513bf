/** Finds the removals and restores of data among this node's events. */
import type { NodeEvent } from '../../base/event-log.ts'
import type { Occurrence } from './entry.ts'

/** Such a volume comes and goes with its container. */
const ANONYMOUS_VOLUME = /^[\da-f]{64}$/

export function dataOccurrence({
  type,
  action,
  id,
  attributes,
}: NodeEvent): Occurrence | undefined {
  const subject = { subjectId: id, subject: id }
  const { snapshot, kept, objects } = attributes
  switch (`${type} ${action}`) {
    case 'volume destroy':
      if (ANONYMOUS_VOLUME.test(id)) return undefined
      return {
        kind: 'volume-removed',
        severity: 'info',
        message: 'the volume was removed',
        ...subject,
      }
    case 'volume restore': {
      const source = snapshot === undefined ? 'an archive' : `snapshot ${snapshot.slice(0, 8)}`
      const old = kept === undefined ? '' : `; its old files are in ${kept}`
      const message = `the volume was restored from ${source}${old}`
      return { kind: 'volume-restored', severity: 'warning', message, ...subject }
    }
    case 'swarm restore': {
      const message = `restored ${objects} of the swarm's objects from a backup`
      return { kind: 'swarm-restored', severity: 'warning', message }
    }
    case 'swarm force-new-cluster': {
      const message = 'forced a new cluster, in which it is the only manager'
      return { kind: 'cluster-forced', severity: 'warning', message }
    }
    default:
      return undefined
  }
}
