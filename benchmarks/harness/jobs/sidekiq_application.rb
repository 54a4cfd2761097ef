# Sidekiq with one kind of job. It has the commands of application.py, and is the file that workers
# require. ledger.py describes the lines that it records.

require "sidekiq"
require "sidekiq/api"
require_relative "ledger"

SENDERS = 4
RETRY_S = 0.1
JOB_S = Float(ENV.fetch("JOBS_DURATION_S"))
POLL_S = 0.1

class RecordsRedelivery
  def call(_worker, job, _queue)
    record("redelivered", job["args"].first) if job.key?("interrupted_count")
    yield
  end
end

# These are the guide's settings, except for POLL_S. The fetcher's own 5 s would hide the pauses
# that faults cause, and would build up a backlog for Redis to lose.
def use_reliable_fetch(config)
  require "sidekiq-reliable-fetch"
  Sidekiq::ReliableFetch.send(:remove_const, :RELIABLE_FETCH_IDLE_TIMEOUT)
  Sidekiq::ReliableFetch.const_set(:RELIABLE_FETCH_IDLE_TIMEOUT, POLL_S)
  config.options[:cleanup_interval] = 15
  config.options[:lease_interval] = 5
  config.server_middleware { |chain| chain.add(RecordsRedelivery) }
  Sidekiq::ReliableFetch.setup_reliable_fetch!(config)
end

servers = ENV.fetch("JOBS_SERVERS").split(",")
redis = { url: "redis://#{servers.first}/0" }
if ENV.fetch("JOBS_CLIENT") == "Sentinel"
  sentinels = servers.map { |server| %i[host port].zip(server.split(":")).to_h }
  redis = { url: "redis://mymaster/0", sentinels: sentinels, role: :master }
end
redis[:network_timeout] = Float(ENV["JOBS_TIMEOUT_S"]) if ENV.key?("JOBS_TIMEOUT_S")

Redis.silence_deprecations = true
Sidekiq.logger.level = Logger::WARN
Sidekiq.configure_client { |config| config.redis = redis }
Sidekiq.configure_server do |config|
  config.redis = redis
  config.error_handlers << proc { record("error") }
  use_reliable_fetch(config) if ENV.key?("JOBS_RELIABLE_FETCH")
end

class Run
  include Sidekiq::Worker

  def perform(job)
    if JOB_S.positive?
      record("started", job, Process.pid)
      sleep JOB_S
    end
    record("ran", job, jid)
  end
end

def send_job(job)
  Thread.current[:pushes] = 0
  begin
    Run.perform_async(job)
  rescue StandardError => error
    puts "job #{job}: #{error.inspect}"
    record("error")
    sleep RETRY_S
    retry
  end
  record("accepted", job, Thread.current[:pushes])
end

def produce(first, count, seconds)
  count_pushes
  start_s = now_s
  senders = Array.new(SENDERS) do |sender|
    Thread.new do
      (sender...count).step(SENDERS) do |index|
        sleep [0, start_s + seconds * index / count - now_s].max
        send_job(first + index)
      end
    end
  end
  senders.each(&:join)
end

def record_held_jobs
  { queued: Sidekiq::Queue, retried: Sidekiq::RetrySet }.each do |place, jobs|
    jobs.new.each { |job| record("held", job.args.first, place) }
  end
  Sidekiq.redis do |store|
    working = store.keys("working:queue:*").flat_map { |list| store.lrange(list, 0, -1) }
    { working: working, interrupted: store.zrange("interrupted", 0, -1) }.each do |place, jobs|
      jobs.each { |job| record("held", Sidekiq.load_json(job)["args"].first, place) }
    end
  end
end

return if Sidekiq.server?

case ARGV
in ["produce", first, count, seconds] then produce(Integer(first), Integer(count), Float(seconds))
in ["inspect"] then record_held_jobs
end
