/** PostgreSQL and MariaDB keep every acknowledged row. ESSAIM_TEST_ROUNDS sets the number of rounds (default 20). */
import { testPlannedChanges } from '../kit/database-rounds.ts'

testPlannedChanges({ name: 'longdb', rounds: Number(process.env['ESSAIM_TEST_ROUNDS'] ?? 20) })
