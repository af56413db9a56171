# Creates a swarm from the Vagrantfile's machines. The first manager initialises it, and the other machines join. Join
# tokens are copied over SSH.
require 'shellwords'

class EssaimSwarm
  class Failure < Vagrant::Errors::VagrantError
    def initialize(text)
      @text = text
      super()
    end

    def error_message
      @text
    end
  end

  NAME = /\A(manager|worker)(\d+)\z/.freeze
  # This file marks a machine as a member. It is in Vagrant's directory for the machine, which is deleted with the machine.
  MARK = 'essaim-member'.freeze
  POLL_SECONDS = 2

  attr_reader :names

  # Returns the names of the existing machines, whose data is in `directory`.
  def self.existing(directory)
    Dir.glob(File.join(directory, '*', '*', 'id')).map { |file| file.split('/')[-3] }.grep(NAME).uniq
  end

  def initialize(network, names)
    @network = network
    @names = names.sort_by { |name| [name[/\D+/], name[/\d+/].to_i] }
    # Vagrant starts each machine in its own thread, and two threads cannot share the connection to a machine.
    @turn = Mutex.new
  end

  def address(name)
    role, number = NAME.match(name).captures
    "#{@network}.#{(role == 'manager' ? 10 : 100) + number.to_i}"
  end

  # Adds a machine to the swarm. Does not change a member. Removes nodes of an earlier machine with the same name.
  def add(environment, machine)
    await(machine, 'another Vagrant process keeps a manager locked') do
      enrol(environment, machine)
      true
    rescue Vagrant::Errors::MachineLocked
      # Vagrant's other threads lock their machines for moments, and it does not wait for such a lock.
      false
    end
  end

  private

  def enrol(environment, machine)
    managers = @names.grep(/manager/).reject { |name| name == machine.name.to_s }.map { |name| environment.machine(name.to_sym, machine.provider_name) }
    wait_for_first(machine, managers)
    @turn.synchronize do
      others = managers.select { |manager| member?(manager) }
      others.empty? ? start(machine) : join(machine, responding_manager(machine, others))
      File.write(machine.data_dir.join(MARK), '')
    end
  end

  def member?(machine)
    machine.data_dir.join(MARK).exist?
  end

  def wait_for_first(machine, managers)
    return if machine.name.to_s == @names.first || member?(machine)

    await(machine, "no manager is up yet: vagrant up #{@names.first}") { managers.any? { |manager| member?(manager) } }
  end

  # Returns a manager that responds and has a quorum.
  def responding_manager(machine, managers)
    await(machine, "none of #{managers.map(&:name).join(', ')} responds, or they have no quorum: vagrant up #{managers.map(&:name).join(' ')}") do
      # `manager.state` would lock the machine's entry in Vagrant's index, and fail while another thread has that lock.
      managers.find { |manager| manager.provider.state.id == :running && manager.communicate.ready? && essaim(manager, 'node', 'ls', '--quiet') }
    end
  end

  def await(machine, failure)
    deadline = Process.clock_gettime(Process::CLOCK_MONOTONIC) + machine.config.vm.boot_timeout
    until (found = yield)
      raise Failure, "#{machine.name}: #{failure}" if Process.clock_gettime(Process::CLOCK_MONOTONIC) > deadline

      sleep POLL_SECONDS
    end
    found
  end

  def start(machine)
    return if state(machine) == 'active'

    own = address(machine.name.to_s)
    essaim!(machine, 'swarm', 'init', '--advertise-addr', own, '--data-path-addr', own)
  end

  def join(machine, manager)
    id = essaim(machine, 'info', '--format', '{{.Swarm.NodeID}}').to_s
    return if !id.empty? && essaim(manager, 'node', 'inspect', id)

    # The machine was in a swarm that no longer exists, or that has removed it.
    essaim!(machine, 'swarm', 'leave', '--force') unless state(machine) == 'inactive'
    forget(manager, machine.name.to_s)
    role = machine.name.to_s[/\D+/]
    own = address(machine.name.to_s)
    token = essaim!(manager, 'swarm', 'join-token', '--quiet', role)
    essaim!(machine, 'swarm', 'join', '--token', token, '--advertise-addr', own, '--data-path-addr', own, "#{address(manager.name.to_s)}:2377")
  end

  def forget(manager, hostname)
    nodes = essaim!(manager, 'node', 'ls', '--format', '{{.ID}} {{.Hostname}} {{.ManagerStatus}}').lines.map(&:split)
    nodes.select { |_, name| name == hostname }.each do |id, _, status|
      essaim!(manager, 'node', 'demote', id) if status
      essaim!(manager, 'node', 'rm', '--force', id)
    end
  end

  def state(machine)
    essaim!(machine, 'info', '--format', '{{.Swarm.LocalNodeState}}')
  end

  def essaim!(machine, *words)
    essaim(machine, *words) { |error| raise Failure, "#{machine.name}: essaim #{words.first(2).join(' ')}: #{error}" }
  end

  # Runs a command and returns its output. If it fails, calls the block with the error output and returns the result, or
  # nil without a block.
  def essaim(machine, *words)
    output = { stdout: +'', stderr: +'' }
    status = machine.communicate.sudo(Shellwords.join(['essaim', *words]), error_check: false) { |stream, data| output[stream] << data }
    return output[:stdout].strip if status.zero?

    yield output[:stderr].strip if block_given?
  end
end
