// rueidislock as its README sets it up: `lock_holders HOST:PORT HOLDERS SECONDS`. Each holder has its own client and
// lock. Prints how many locks were lost in that time, and exits once every holder has noticed that its key was deleted.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"time"

	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidislock"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// acquire retries, because an attempt times out after 20 ms.
func acquire(locker rueidislock.Locker, name string) context.Context {
	for range 100 {
		if held, _, err := locker.TryWithContext(context.Background(), name); err == nil {
			return held
		}
		time.Sleep(100 * time.Millisecond)
	}
	panic("could not acquire lock " + name)
}

func main() {
	option := rueidis.ClientOption{InitAddress: os.Args[1:2]}
	locks := make([]context.Context, must(strconv.Atoi(os.Args[2])))
	for i := range locks {
		locker := must(rueidislock.NewLocker(rueidislock.LockerOption{ClientOption: option, KeyMajority: 1, NoLoopTracking: true}))
		locks[i] = acquire(locker, strconv.Itoa(i))
	}
	time.Sleep(time.Duration(must(strconv.Atoi(os.Args[3]))) * time.Second)
	lost, client := 0, must(rueidis.NewClient(option))
	for i, held := range locks {
		if held.Err() != nil {
			lost++
		}
		must(client.Do(context.Background(), client.B().Del().Key("rueidislock:0:"+strconv.Itoa(i)).Build()).AsInt64())
		<-held.Done()
	}
	fmt.Println(lost)
}
