# The kafkasync installation that may write to a receiver. Another one, such as staging with a copy of the config file, is refused.
class StoreOwner < ActiveRecord::Base
  # Returns the receiver's owner. The sender becomes the owner if there is none, or if it names the owner in `replaces`.
  def self.claim(receiver, installation, replaces)
    where(id: receiver, installation: replaces).update_all(installation: installation) if replaces
    owner = find_by(id: receiver) || create_or_find_by!(id: receiver) { |first| first.installation = installation }
    owner.installation
  end
end
