/**
 * The `journald` log driver. conmon sends each line to the journal as well as to the log file, so
 * forwarding continues while the daemon is down, and `logs` does not read the journal. Each
 * entry is a datagram to the socket's path, so it also survives a restart of journald.
 */
import { existsSync, readFileSync } from 'node:fs'
import { hostname } from 'node:os'
import { dirname } from 'node:path'
import { unwrappedPath } from '../../host/carried/program-directory.ts'
import { findTool } from '../../host/find-tool.ts'
import { isCarriedTool } from '../../host/search-path.ts'
import { JOURNALD } from '../../store/specs/log-driver.ts'
import { logTag } from '../../store/specs/log-tag.ts'
import type { Limitation } from '../../store/tables/node-limitations.ts'
import { taskLabels, taskName } from '../../store/task-names.ts'
import type { Executor, TaskPlan } from '../executor.ts'

const JOURNAL_SOCKET = '/run/systemd/journal/socket'

/** What identifies a container's entries in the journal, besides its ID. */
export interface JournalFields {
  readonly name: string
  readonly tag: string
  readonly imageName: string
}

/** Returns undefined if the task has another log driver. */
export function journalFields({ task, image, containerName }: TaskPlan): JournalFields | undefined {
  const { LogDriver: driver, ContainerSpec: container } = task.spec
  if (driver?.Name !== JOURNALD) return undefined
  const name = containerName ?? taskName(task)
  const imageName = container.Image
  const tag = logTag(driver.Options?.['tag'], {
    id: task.id,
    name,
    imageId: image.id ?? image.digest,
    imageName,
    labels: taskLabels(task, image.config.labels),
    hostname: hostname(),
  })
  return { name, tag, imageName }
}

/**
 * Finds out what a conmon can do from the messages in its executable. Journal support is a build
 * option that neither `--version` nor `--help` shows, and conmon exits if it is used but missing.
 */
function conmonSupport(path: string): { hasJournal: boolean; hasLabels: boolean } {
  const program = readFileSync(isCarriedTool(path) ? unwrappedPath(path) : path)
  return {
    hasJournal: !program.includes('Include journald in compilation path'),
    hasLabels: program.includes('log-label'),
  }
}

/** Returns no arguments if this conmon cannot forward, which {@link JournalCheck} reports. */
export function journalArguments(conmon: string, fields: JournalFields | undefined): string[] {
  if (fields === undefined) return []
  const { hasJournal, hasLabels } = conmonSupport(conmon)
  if (!hasJournal) return []
  return [
    '--log-path=journald:',
    `--log-tag=${fields.tag}`,
    ...(hasLabels ? [`--log-label=IMAGE_NAME=${fields.imageName}`] : []),
  ]
}

/** Tells why this node cannot forward logs to the journal. It is polled, so it must be cheap. */
export class JournalCheck {
  #hasSuitableConmon: boolean | undefined

  limitations({ name }: Pick<Executor, 'name'>): readonly Limitation[] {
    if (name === 'none') return []
    if (!existsSync(JOURNAL_SOCKET)) {
      const mount = `mount ${dirname(JOURNAL_SOCKET)} if Skein runs in a container`
      return notForwarded('journald is not running', `start systemd-journald, or ${mount}`)
    }
    if (name === 'process') {
      return notForwarded('tasks run as plain processes', 'run skein doctor on the node')
    }
    if (name.includes('+conmon') && (this.#hasSuitableConmon ??= hasSuitableConmon())) return []
    const advice = "install the distribution's conmon, then restart the daemon and the tasks"
    return notForwarded('conmon is missing or was built without journald support', advice)
  }
}

function hasSuitableConmon(): boolean {
  const path = findTool('conmon')
  return path !== undefined && conmonSupport(path).hasJournal
}

function notForwarded(cause: string, advice: string): readonly Limitation[] {
  const message = `logs are kept on the node but not sent to the journal, because ${cause}`
  return [{ affects: [JOURNALD], message, advice }]
}
