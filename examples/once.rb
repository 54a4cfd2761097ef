# Writes that take effect exactly once, with redis-rb.
#
#     ruby once.rb KEY 127.0.0.1:7001 127.0.0.1:7002 127.0.0.1:7003

require "redis"

# Sends one write at a time, so each thread needs its own session.
class Session
  # Retry the same request after these errors. Your Lua scripts must not return them or
  # SESSIONEXPIRED.
  TRY_AGAIN = /\A(UNKNOWN|NOTEXECUTED|NOTLEADER|TOOMANYSESSIONS) /

  def initialize(addresses)
    @nodes = addresses.map do |address|
      Redis.new(url: "redis://#{address}", timeout: 5, reconnect_attempts: 0)
    end
    @seq = 0
  end

  def write(*command)
    @id ||= until_answered("QUORATE.SESSION")
    @seq += 1
    until_answered("ONCE", @id, @seq, @seq - 1, *command)
  rescue Redis::CommandError => error
    raise unless error.message.start_with?("SESSIONEXPIRED ")

    @id = nil
    raise "executed once or not at all" if @was_sent_before

    retry
  end

  private

  def until_answered(*request)
    @was_sent_before = false
    begin
      @nodes.first.call(*request)
    rescue Redis::BaseConnectionError, Redis::CommandError => error
      raise if error.is_a?(Redis::CommandError) && !TRY_AGAIN.match?(error.message)

      @was_sent_before = true
      @nodes.rotate!
      sleep 0.05
      retry
    end
  end
end

key, *addresses = ARGV
session = Session.new(addresses)
3.times { puts session.write("INCR", key) }
