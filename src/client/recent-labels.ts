import {
  DEVICES_LABEL,
  DEVICE_RULES_LABEL,
  PRIVILEGED_LABEL,
} from '../store/specs/device-options.ts'
import { SCHEDULE_LABEL } from '../store/specs/job-schedule.ts'
import { NETWORK_OWNER_LABEL } from '../store/specs/single-host.ts'
import { KERNEL_LABELS } from '../store/specs/kernel-options.ts'
import { PUBLISH_LABEL } from '../store/specs/published-addresses.ts'
import { RUNTIME_LABEL } from '../store/specs/run-options.ts'
import { USERNS_LABEL } from '../store/specs/user-namespace.ts'

/** Labels that decide where a service listens, and how or when it runs, newest release first. */
export const RECENT_LABELS = [
  { release: '0.5.0', older: /^0\.[234]\./, labels: [NETWORK_OWNER_LABEL] },
  { release: '0.4.0', older: /^0\.[23]\./, labels: KERNEL_LABELS.map(({ label }) => label) },
  {
    release: '0.3.0',
    older: /^0\.2\./,
    labels: [
      PUBLISH_LABEL,
      RUNTIME_LABEL,
      USERNS_LABEL,
      PRIVILEGED_LABEL,
      DEVICES_LABEL,
      DEVICE_RULES_LABEL,
      SCHEDULE_LABEL,
    ],
  },
]
