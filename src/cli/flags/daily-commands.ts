/** The commands of a team's day. The program's help begins with them, and their own help shows the examples. */

interface DailyCommand {
  readonly name: string
  /** The description in the program's help. */
  readonly help: string
  /** Maps a purpose to the words that follow the command's name. */
  readonly examples: Readonly<Record<string, string>>
}

export const DAILY_COMMANDS: readonly DailyCommand[] = [
  {
    name: 'compose up',
    help: 'Build and ship the Compose project in this directory',
    examples: {
      'Ship the project, and wait until its release has ended': '-d',
      'Ship only "web" and the services that it depends on': '-d web',
    },
  },
  {
    name: 'stack deploy',
    help: 'Ship a project under a given name, or each push to a branch',
    examples: {
      'Ship the project in this directory as the stack "shop"': 'shop',
      'Add a second file': '-c compose.yaml -c production.yaml shop',
      'Ship each push to a branch': '--git https://git.example.org/team/shop.git#main shop',
    },
  },
  {
    name: 'stack diff',
    help: 'Show what a deployment would change',
    examples: { 'Compare the project in this directory with what runs': 'shop' },
  },
  {
    name: 'stack env set',
    help: "Keep a stack's variables in the cluster",
    examples: {
      'Store the variables of a file for the next deployment': '--env-file production.env shop',
      'Change a variable of the running services': '--apply shop LOG_LEVEL=debug',
    },
  },
  {
    name: 'status',
    help: 'Show what is wrong, and what to do about it',
    examples: { 'List the problems': '', 'List them for a script': '--format json' },
  },
  {
    name: 'dashboard',
    help: 'See and manage the cluster in a browser',
    examples: {
      'Serve the dashboard on this machine, and print a link to it': '',
      'Let the cluster serve it to your team': 'enable --domain cluster.example.org',
    },
  },
  {
    name: 'stack ps',
    help: 'Show where the tasks of a stack run, or why they do not',
    examples: { 'Show the whole text of each error': '--no-trunc shop' },
  },
  {
    name: 'stack logs',
    help: 'Read or search the logs of a stack',
    examples: {
      'Watch all its services': '--follow --tail 20 shop',
      'Search the last three days': '--since 3d --grep timeout shop',
    },
  },
  {
    name: 'stack run',
    help: 'Run a one-off command with the settings of a service',
    examples: {
      'Open a shell with the image and the variables of "web"': 'shop web sh',
      'Run a command of the application': 'shop web python manage.py createsuperuser',
    },
  },
  {
    name: 'port-forward',
    help: 'Reach the port of a service from this machine',
    examples: {
      'Reach the database at localhost:5432': 'shop_db 5432',
      'Use another local port': 'shop_db 15432:5432',
    },
  },
  {
    name: 'stack history',
    help: 'List the releases of a stack',
    examples: { 'List the releases': 'shop', 'Show release 7': 'shop 7' },
  },
  {
    name: 'stack rollback',
    help: 'Take a release back',
    examples: {
      'Take the code back, and keep the data': 'shop',
      'Take the data back too, after a bad migration': '--data shop',
      'See what a return to release 7 would change': '--dry-run shop 7',
    },
  },
  {
    name: 'volume restore',
    help: 'Get earlier data or a removed volume back',
    examples: {
      'Return to the newest data that is at least ten minutes old': '--at 10m shop_db',
      'Put that data into a new volume instead': '--at 10m --as shop_old shop_db',
    },
  },
]
