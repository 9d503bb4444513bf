/** The fields of Skein's own reports that a bundle includes. */
import { fields, hidden, strings } from './allow-list.ts'
import { Labels } from './object-fields.ts'

const Standbys = fields(`Name ServiceID Primary PrimaryState Node NodeID State Reason DataTakenAt
  DataAgeSeconds CopyIntervalSeconds CopyIntervalExtended PausedPercent`)

const PROBLEM = `Kind SubjectID Subject State Reason Advice Since Starting Intended Site
  ServiceIDs UnservedServiceIDs`

export const STATUS = fields('Swarm Leader Nodes Services', {
  Standbys,
  Sites: fields('Name State Nodes ReadyNodes DownNodes'),
  Problems: fields(`${PROBLEM} AlertDelaySeconds`, { Includes: fields(PROBLEM) }),
})

const TASK_REFERENCE = fields('ID Name Node')

export const EXPLANATION = fields('Name ServiceID Summary Warnings', {
  Running: TASK_REFERENCE,
  Waits: fields('Reason Error Advice', { Tasks: TASK_REFERENCE }),
  Placement: fields('Kind Task Waiting', {
    Nodes: fields('ID Hostname Rank', { Rejections: fields('Filter Reason') }),
    Suggestions: fields('Text Places Notes'),
  }),
  Autoscaling: fields('Reason', { Decisions: fields('Time From To Reason') }),
  Standbys,
})

export const TIMELINE = fields('Warnings', {
  Entries: fields(
    `ID Time TimeUncertain NodeID Node Kind Severity SubjectID Subject Message Problem BeganID
     BeganAt EndedAt Count LastAt`,
  ),
  Unanswered: fields('NodeID Node Reason'),
})

export const AUDIT_EVENT = fields('Index Time User NodeID Node Command More', {
  Changes: fields('Type ID Name Action Members'),
  Scaling: fields('From To Reason'),
  Violation: fields('Outcome Type Name Count Dropped', { Rules: fields('Rule Field') }),
})

export const LINK = fields(
  `ID Hostname Way Via Address DelayMs PacketBytes InterfacePacketBytes SentPackets
   RepeatedPackets SentBytes ReceivedBytes`,
  { Containers: fields('Way Why') },
)

export const MESH = fields('Warnings', {
  Links: fields('Nodes Way Via IsMetered DelayMs AgeMs', {
    Loss: fields('SentPackets RepeatedPackets PeriodMs'),
  }),
})

const LOCATION = 'Name NodeID Node NodeState Role Services TakenAt CopyOf'

export const VOLUMES = fields('Warnings', {
  Volumes: fields(`${LOCATION} Presence Users`, { Labels, Copies: fields(LOCATION) }),
})

export const IMAGE = fields('Digest Tags SizeBytes', {
  Services: fields('Name'),
  Copies: fields('Hostname NodeState State Message'),
})

export const USAGE = fields('Time Warnings', {
  Rows: fields(
    `Type ID Name Node Containers CPUs CPUPercent MemoryBytes MemoryLimitBytes DiskUsedBytes
     DiskSizeBytes ReadBytesPerSecond WrittenBytesPerSecond ReceivedBytesPerSecond
     SentBytesPerSecond`,
  ),
})

export const WEBHOOK = fields('ID Name Type For CreatedAt Firing Queued Dropped LastError', {
  // Some receivers have a token in their host name, which a delivery error quotes.
  URL: strings((url, redactor) => hidden(URL.parse(url)?.hostname ?? url, redactor)),
})

export const ROLLOUT = fields('', {
  Rollout: fields('Version State Reason Settled', {
    Nodes: fields('ID Name Role Version Phase Detail'),
  }),
})

export const FLOATING_IP = fields('Address Site NodeID Hostname State Error')

export const DOCTOR = fields('level', { findings: fields('check level message advice') })

/** Notably absent are `output`, of a health check, and `command`, `program` and `url`. */
export const LOG_ENTRY = fields(
  `time level msg err errorCode stack error cause reason problem fault effect component loop step
   phase outcome action peer node nodeId nodes manager role term index lastIndex reachable via
   address port from to task service container volume volumes image digest layer pair path file
   device runtime executor driver version format exitCode signal sizeBytes count subject webhook`,
)
