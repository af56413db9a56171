# Comes with the box that build-box.sh makes: it has no boot loader, and its machines run without KVM.
Vagrant.configure('2') do |config|
  # An emulated CPU takes its time.
  config.vm.boot_timeout = 900
  config.ssh.connect_timeout = 60
  # The machines' network ends in this one: a key of their own would cost each of them a minute.
  config.ssh.insert_key = false
  config.vm.provider :libvirt do |libvirt|
    libvirt.driver = 'qemu'
    libvirt.cpu_mode = 'custom'
    libvirt.cpu_model = 'qemu64'
    libvirt.machine_type = 'q35'
    libvirt.graphics_type = 'none'
    libvirt.kernel = File.join(__dir__, 'vmlinuz')
    libvirt.initrd = File.join(__dir__, 'initrd')
    libvirt.cmd_line = 'root=/dev/vda rw console=ttyS0 net.ifnames=0 quiet'
  end
end
