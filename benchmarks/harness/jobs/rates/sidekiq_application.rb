# Sidekiq with one kind of job. This file is the producer that application.py describes, and is also
# the file that the worker requires.

require "sidekiq"
require_relative "../ledger"

GATE = ENV.fetch("JOBS_GATE")
senders = Integer(ENV.fetch("JOBS_SENDERS"))
servers = ENV.fetch("JOBS_SERVERS").split(",")
redis =
  if ENV.fetch("JOBS_CLIENT") == "Sentinel"
    sentinels = servers.map { |server| %i[host port].zip(server.split(":")).to_h }
    { url: "redis://mymaster/0", sentinels: sentinels, role: :master }
  else
    { url: "redis://#{ENV.fetch("JOBS_LOGIN")}@#{servers.first}/0" }
  end

Redis.silence_deprecations = true
Sidekiq.logger.level = Logger::WARN
Sidekiq.configure_client { |config| config.redis = redis.merge(size: senders) }
Sidekiq.configure_server { |config| config.redis = redis }

class Run
  include Sidekiq::Worker

  def perform(job)
    if File.exist?(GATE)
      record("started", job)
      sleep(0.005) while File.exist?(GATE)
    end
    record("ran", job)
  end
end

return if Sidekiq.server?

Thread.abort_on_exception = true
jobs = Queue.new
senders.times do
  Thread.new do
    while (job = jobs.pop)
      record("called", job)
      Run.perform_async(job)
    end
  end
end
$stdin.each_line { |line| jobs << Integer(line) }
